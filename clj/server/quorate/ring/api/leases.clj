(ns quorate.ring.api.leases
  "Hands jobs to HTTP workers. They have no session, so they hold a job under a visibility timeout."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [all done otherwise then then-compose]]
            [quorate.queues :as queues]
            [quorate.ring.access :as access]
            [quorate.ring.access.admission :as admission]
            [quorate.ring.access.audit :as audit]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.api.jobs :as jobs]
            [quorate.ring.api.links :as links]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.times :as times]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.long-polls :as long-polls]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.ring.store :as store]
            [quorate.ring.store.names :as names]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.net URLEncoder)
           (java.nio.charset StandardCharsets)
           (java.util Objects)))

(set! *warn-on-reflection* true)

(def ^:private lease-seconds "The default visibility timeout." 60)
(def ^:private lease-seconds-max 86400)
(def ^:private ^:const worker-chars-max 128)
(def ^:private ^:const id-chars-max "Proxies reject a response whose headers exceed about 4 KiB." 2048)
(def ^:private ^:const others-max "How many further queues a take may name." 31)
(def ^:private ^:const error-bytes-max "The rest of a worker's error is dropped." 8192)

(defn- lease-ms ^long [{:strs [for]}]
  (* 1000 (long (request/whole "for" for 1 lease-seconds-max lease-seconds))))

(defn- holder
  "Describes the client for listings. It chooses only the first part."
  [{:keys [grant]} {{:strs [^String worker]} :params, :as request}]
  (when (and worker (or (not (<= 1 (.codePointCount worker 0 (count worker)) worker-chars-max))
                        (re-find #"\p{Cc}" worker)))
    (request/refuse 400 "worker must be a name of 1 to " worker-chars-max " characters, without control characters."))
  (access/described (or worker "HTTP worker") grant request))

(defn- escaped
  "`text` in a form that is safe in a header, a path segment and a query."
  [^String text]
  (str/replace (URLEncoder/encode text StandardCharsets/UTF_8) "+" "%20"))

(defn- identify
  "Adds the job's id as listings show it, unless that is too long."
  [answer queue job]
  (let [{:keys [id ref]} (jobs/shown-id queue (:id job))
        text             (escaped (or id ref))]
    (cond-> answer (<= (count text) id-chars-max) (response/header (if id "Job-Id" "Job-Ref") text))))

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
  [request render {:keys [queue segment other?]} {:keys [ms holder]} job]
  (then (spi/lease! job ms holder)
        (fn [ticket]
          (-> (try (render queue @job)
                   (catch ExceptionInfo e (response/failure e)))
              (links/locate request (str (when other? (str "../" (escaped segment) "/"))
                                         "jobs/" ticket (when (:keyspace request) "?keys=edn")))
              (cond-> segment (response/header "Job-Queue" (escaped segment)))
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

(defn- source-of [context sources job]
  (if (next sources)
    (let [source (first (filter #(Objects/deepEquals (:name (:queue %)) (queues/queue-name job)) sources))]
      (audit/note! context :target (:segment source))
      source)
    (first sources)))

(defn take-as!
  "Takes a job. `(render queue value)` returns the response for it. Each of the `sources` has a `:queue`, the path
  `:segment` that names it, if any, and `:other?` unless it is the queue in the request's path."
  [render sources weights {:keys [polls] :as context} {{:strs [wait]} :params, :keys [when-gone gone?] :as request}]
  (let [wait    (long (request/whole "wait" wait 0 values/wait-seconds-max 0))
        lease   {:ms (lease-ms (:params request)), :holder (holder context request)}
        _       (long-polls/begin! request wait)
        taking  (long-polls/track polls (queues/take! (if (next sources) (mapv :queue sources) (:queue (first sources)))
                                                      {:timeout-ms (max 1 (* 1000 wait)), :weights weights}))]
    ;; A job handed to a disconnected worker would wait out its visibility timeout and lose an attempt.
    (when (and when-gone (pos? wait))
      (when-gone #(.complete taking ::gone)))
    (then-compose (handles/unless-cut-off context nil? taking)
                  (fn [job]
                    (cond (= ::gone job)                      (abandon nil)
                          (and job gone? (pos? wait) (gone?)) (abandon job)
                          :else (if-still-admitted context request job
                                                   #(hand-over request render (source-of context sources job) lease
                                                               job)))))))

(defn- other-names
  "The names in the parameter `or`, if the client may consume from them all."
  [context {{segments "or"} :params, :as request}]
  (when (or (< others-max (count segments)) (some str/blank? segments))
    (request/refuse 400 "Each or must name a queue, and there may be at most " others-max "."))
  (let [others (mapv #(names/of-segment context request :queues %) segments)]
    (when-not (apply distinct? (:name context) others)
      (request/refuse 400 "Name each queue once; use weights to favour one."))
    others))

(defn- weights-of [{segments "or", :strs [weights]}]
  (when weights
    (let [parts (str/split weights #"," -1)]
      (when-not (= (count parts) (inc (count segments)))
        (request/refuse 400 "weights needs one weight for the queue in the path and one for each or: "
                        (inc (count segments)) ", not " (count parts) "."))
      (mapv #(request/whole "Each weight" % 1 1000000 nil) parts))))

(defn take!
  "Takes a job from one or several queues, and responds with its value."
  [{:keys [handle store] :as context} {:keys [params path-params] :as request}]
  (let [render  (if (payloads/json? request) payloads/json-answer payloads/answer)
        weights (weights-of params)]
    (then-compose (all (mapv #(store/queue store %) (other-names context request)))
                  (fn [others]
                    (take-as! render
                              (cons {:queue handle, :segment (:name path-params)}
                                    (map (fn [queue segment] {:queue queue, :segment segment, :other? true})
                                         others (params "or")))
                              weights context request)))))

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
