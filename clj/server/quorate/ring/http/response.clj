(ns quorate.ring.http.response
  "Responses, and the mapping from failures to responses."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [otherwise then]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.http.request :as request]
            [quorate.ring.json :as json])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletionException ExecutionException TimeoutException)))

(set! *warn-on-reflection* true)

(def retry-after-seconds
  "When clients may retry after a 503; longer than an election takes."
  1)

(defn answer
  "A response with the body `octets` of the given type. Sets the length explicitly, so that HEAD has it too."
  [status content-type ^bytes octets]
  {:status  status
   :headers {"Content-Type" content-type, "Content-Length" (str (alength octets))}
   :body    octets})

(defn stream
  "A response with the next `length` bytes of the InputStream `in`, or all of it for nil. Closes `in`."
  [status content-type in length]
  {:status  status
   :headers (cond-> {"Content-Type" content-type, "Cache-Control" "no-store"}
              length (assoc "Content-Length" (str length)))
   :body    in})

(defn text
  "A response with plain text."
  [status ^String s]
  (answer status "text/plain; charset=utf-8" (.getBytes s StandardCharsets/UTF_8)))

(defn sentence
  "A response with a sentence for users."
  [status s]
  (assoc (text status (str s "\n")) :sentence s))

(defn json
  "A response with `x` as JSON."
  [status x]
  (assoc (answer status "application/json" (.getBytes (str (json/write x) "\n") StandardCharsets/UTF_8)) :data x))

(defn as-asked
  "`response` in the form that the client with these request `headers` asks for: data as EDN instead of JSON, and
  sentences as JSON instead of text."
  [{:keys [status sentence data] :as response} headers]
  (if (or sentence data)
    (let [other  (cond (and data (request/accepts? headers "application/edn"))
                       (answer status "application/edn" (.getBytes (pr-str data) StandardCharsets/UTF_8))

                       (and sentence (request/accepts? headers "application/json"))
                       (json status {:error sentence}))]
      (-> (cond-> response
            other (-> (assoc :body (:body other))
                      (update :headers merge (:headers other))))
          (update :headers assoc "Vary" "Accept", "Cache-Control" "no-cache")
          (dissoc :sentence :data)))
    response))

(defn empty-body
  "A response without a body."
  [status]
  {:status status, :headers {}})

(defn header
  "The response with one more header."
  [{:keys [headers] :as response} k v]
  (assoc response :headers (assoc headers k (str v))))

(defn unavailable
  "503 with a Retry-After header: the request is valid and can be retried."
  [s]
  (header (sentence 503 s) "Retry-After" retry-after-seconds))

(def no-such-path "The response at a path that no route has." (sentence 404 "There is no such path."))

(defn not-allowed
  "405, with the methods that are allowed."
  [methods]
  (header (sentence 405 (str "Only " (str/join ", " methods) (if (next methods) " are" " is") " allowed here.")) "Allow"
          (str/join ", " methods)))

(defn- cause-of
  "The original exception, without the wrappers of futures."
  ^Throwable [^Throwable thrown]
  (if (and (or (instance? CompletionException thrown) (instance? ExecutionException thrown)) (.getCause thrown))
    (recur (.getCause thrown))
    thrown))

(def ^:private waiting-errors
  "Failures that may disappear on a retry, here or on another node."
  #{:raft/unavailable :raft/not-leader :raft/overloaded :raft/shutdown :raft/io :data/contended})

(defn- out-of-time
  "`reason` is the store's explanation, or nil."
  [reason]
  (if reason
    (str reason " A write may still take effect.")
    "No majority of the cluster answered in time; a write may still take effect."))

(defn failure
  "The response for a failure."
  [thrown]
  (let [cause (cause-of thrown)
        {:keys [error status reason]} (ex-data cause)]
    (cond (= :ring/request error)          (sentence status (ex-message cause))
          (or (= :raft/command-timeout error)
              (instance? TimeoutException cause)) (unavailable (out-of-time reason))
          (contains? waiting-errors error) (unavailable (or reason (ex-message cause)))
          (= :raft/membership error)       (sentence 409 (ex-message cause))
          (= :raft/no-snapshots error)     (sentence 409 (ex-message cause))
          (= :raft/undecodable error)      (sentence 500 (ex-message cause))
          (= :raft/no-result error)        (sentence 500 (ex-message cause))
          (= :raft/unreadable error)       (sentence 400 (ex-message cause))
          (= :queues/lost error)           (sentence 410 (ex-message cause))
          (= :raft/compacted error)        (sentence 410 (ex-message cause))
          (= :locks/lost error)            (sentence 410 (ex-message cause))
          (= :data/no-number error)        (sentence 409 (ex-message cause))
          (= :queues/full error)           (unavailable (ex-message cause))
          (= :raft/too-large error)        (sentence 413 (ex-message cause))
          (= :raft/no-space error)         (sentence 507 (ex-message cause))
          (= :raft/cross-partition error)  (sentence 400 (ex-message cause))
          (= :raft/invalid error)          (sentence 400 (ex-message cause))
          :else (do (log-queue/later
                     (log/error cause "A request failed:" (str (or (ex-message cause) (class cause)))))
                    (sentence 500 "The request failed because of an internal error; see this server's log.")))))

(defn partial-failure
  "The [[failure]] of a request that has already done what the sentence `so-far` says."
  [so-far thrown]
  (let [{:keys [status headers] :as failed} (failure thrown)]
    ;; That clause is true of the step that failed, but not of the request.
    (-> (sentence status (str so-far " " (str/replace (:sentence failed) #"(?:, so|;) nothing was written" "")))
        (update :headers #(merge headers %))
        (with-meta {:partial? true}))))

(defn of-change
  "A future of the response to `change`, a future: 204 when it is done; 202 if the time is over and `(going-on)` returns
  a sentence."
  [change going-on]
  (-> (then change (constantly (empty-body 204)))
      (otherwise (fn [thrown]
                   (if-let [s (when (= :raft/command-timeout (:error (ex-data (cause-of thrown)))) (going-on))]
                     (sentence 202 s)
                     (failure thrown))))))
