(ns quorate.ring.api.leases
  "Hands jobs to HTTP workers. They have no session, so they hold a job under a visibility timeout."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [done otherwise then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.admission :as admission]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.links :as links]
            [quorate.ring.long-polls :as long-polls]
            [quorate.ring.payloads :as payloads]
            [quorate.ring.request :as request]
            [quorate.ring.response :as response]
            [quorate.ring.times :as times]
            [quorate.ring.values :as values]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.net URLEncoder)
           (java.nio.charset StandardCharsets)))

(set! *warn-on-reflection* true)

(def ^:private lease-seconds "The default visibility timeout." 60)
(def ^:private lease-seconds-max 86400)
(def ^:private ^:const worker-chars-max 128)
(def ^:private ^:const error-bytes-max "The rest of a worker's error is dropped." 8192)

(defn- lease-ms ^long [{:strs [for]}]
  (* 1000 (long (request/whole "for" for 1 lease-seconds-max lease-seconds))))

(defn- holder
  "Describes the client for listings. It chooses only the first part."
  [{:keys [grant]} {{:strs [worker]} :params, :as request}]
  (when (and worker (or (not (<= 1 (count worker) worker-chars-max)) (re-find #"\p{Cc}" worker)))
    (request/refuse 400 "worker must be a name of 1 to " worker-chars-max " characters, without control characters."))
  (let [known (remove nil? [(some->> (:name grant) (str "token ")) (some->> (request/peer request) (str "from "))])]
    (str (or worker "HTTP worker") (when (seq known) (str " (" (str/join ", " known) ")")))))

(defn- identify
  "Adds the job's id as listings show it, escaped so that it is safe in a header and in a query."
  [answer queue job]
  (let [{:keys [id ref]} (jobs/shown-id queue (:id job))]
    (response/header answer (if id "Job-Id" "Job-Ref")
                     (str/replace (URLEncoder/encode (str (or id ref)) StandardCharsets/UTF_8) "+" "%20"))))

(defn- give-back!
  "Requeues a job that the client never saw."
  [^Closeable job]
  (when job
    (otherwise (then-compose (done job) queues/release!)
               (fn [thrown]
                 (log/debug thrown "Failed to release an undelivered job; requeuing it in the background.")
                 (.close job)))))

(defn- hand-over
  "Leases `job`. Even if it cannot be decoded, the client gets its path and can dead-letter it."
  [request render queue {:keys [ms holder]} job]
  (then (spi/lease! job ms holder)
        (fn [ticket]
          (-> (try (render queue @job)
                   (catch ExceptionInfo e (response/failure e)))
              (links/locate request (str "jobs/" ticket (when (:keyspace request) "?keys=edn")))
              (identify queue job)
              (response/header "Job-Ticket" ticket)
              (response/header "Attempt" (:attempt job))))))

(defn- abandon [job]
  (give-back! job)
  (request/refuse 400 "No job was taken because the client closed the connection; keep it open while waiting."))

(defn- if-still-admitted
  "`(proceed)`, unless the client lost its access while it waited."
  [context request job proceed]
  (then-compose (otherwise (admission/readmit context request (constantly nil)) response/failure)
                (fn [refusal]
                  (cond refusal (do (give-back! job) (done refusal))
                        job     (proceed)
                        :else   (done handles/no-content)))))

(defn take-as!
  "Takes a job. `(render queue value)` returns the response for it."
  [render {queue :handle, :keys [polls] :as context} {{:strs [wait]} :params, :keys [when-gone gone?] :as request}]
  (let [wait    (long (request/whole "wait" wait 0 values/wait-seconds-max 0))
        lease   {:ms (lease-ms (:params request)), :holder (holder context request)}
        _       (long-polls/begin! request wait)
        taking  (long-polls/track polls (queues/take! queue {:timeout-ms (max 1 (* 1000 wait))}))]
    ;; A job handed to a disconnected worker would wait out its visibility timeout and lose an attempt.
    (when (and when-gone (pos? wait))
      (when-gone #(.complete taking ::gone)))
    (then-compose (handles/unless-cut-off context nil? taking)
                  (fn [job]
                    (cond (= ::gone job)                      (abandon nil)
                          (and job gone? (pos? wait) (gone?)) (abandon job)
                          :else (if-still-admitted context request job
                                                   #(hand-over request render queue lease job)))))))

(defn take!
  "Takes a job, and responds with its value."
  [context request]
  (take-as! (if (payloads/json? request) payloads/json-answer payloads/answer) context request))

(defn- apply! [{queue :handle} {:keys [path-params]} action]
  (spi/settle-lease! queue (:job path-params) action))

(defn- settle! [context request action]
  (then (apply! context request action) (constantly handles/no-content)))

(defn renew!
  "Restarts a leased job's visibility timeout."
  [context {:keys [params] :as request}]
  (let [ms (lease-ms params)]
    (then (apply! context request {:kind :lease, :ms ms}) (fn [_] (response/json 200 {:for (quot ms 1000)})))))

(defn acknowledge!
  "Finishes a leased job."
  [context request]
  (settle! context request {:kind :done}))

(defn- error-text
  "Any body will do: a job must not stay leased because its error is long or malformed."
  [^bytes octets]
  (if (zero? (alength octets))
    "A retry was requested after the last attempt."
    (String. octets 0 (int (min (alength octets) error-bytes-max)) StandardCharsets/UTF_8)))

(defn retry!
  "Requeues a leased job after a failed attempt, with the body as its error."
  [context {:keys [params octets] :as request}]
  (settle! context request {:kind :retry, :ms (:delay-ms (times/due params)), :reason (error-text octets)}))

(defn release!
  "Requeues or postpones a leased job without counting the attempt."
  [context {:keys [params] :as request}]
  (settle! context request (assoc (times/due params) :kind :release)))

(defn reject!
  "Makes a leased job a dead letter, with the body as the reason."
  [context {:keys [octets] :as request}]
  (settle! context request {:kind :dead, :reason (values/text-of octets)}))
