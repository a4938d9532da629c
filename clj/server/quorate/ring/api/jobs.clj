(ns quorate.ring.api.jobs
  "Enqueues, lists, cancels and reschedules jobs."
  (:require [quorate.impl.futures :refer [then]]
            [quorate.queues :as queues]
            [quorate.ring.api.handles :as handles]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.times :as times]
            [quorate.ring.http.request :as request]
            [quorate.ring.http.response :as response]
            [quorate.spi :as spi]))

(set! *warn-on-reflection* true)

(defn shown-id
  "`{:id text}` for a string, otherwise `{:ref edn}`: the client's id \"7\" must not select the job numbered 7."
  [queue id]
  (if (string? id) {:id id} {:ref (spi/write-edn queue id)}))

(defn given-id
  "The inverse of [[shown-id]], for query parameters."
  [{:strs [id ref]}]
  (when (= (nil? id) (nil? ref))
    (request/refuse 400 "Specify either id, for an id that a client chose, or ref, for a generated one."))
  (or id (payloads/read-edn "ref" ref)))

(defn- given-key
  "The option `:key`, or nil."
  [{text "key", edn "key_edn"}]
  (cond (and text edn) (request/refuse 400 "Specify either key, for a string, or key_edn.")
        text           {:key text}
        edn            (if-some [k (payloads/read-edn "key_edn" edn)]
                         {:key k}
                         (request/refuse 400 "key_edn must not be nil; omit it for a job without a key."))))

(defn put!
  "Enqueues the body of `request`."
  [{queue :handle} {{:strs [id replace successor] :as params} :params, :keys [octets] :as request}]
  (let [replace?   (request/flag "replace" replace)
        successor? (request/flag "successor" successor)]
    (when (and successor? (not id))
      (request/refuse 400 "successor=true needs the id of the job to follow."))
    (when (and replace? (not id))
      (request/refuse 400 "replace=true needs the id of the job to replace."))
    (then (queues/offer! queue (payloads/sent request octets)
                         (cond-> (merge (times/due params) (given-key params))
                           id         (assoc :id id)
                           replace?   (assoc :replace? true)
                           successor? (assoc :successor? true)))
          #(response/header (response/text 201 (str (:id %))) "Job-Status" (name (:status %))))))

(defn as-text
  "`x` if it is a string or nil, otherwise its EDN."
  [queue x]
  (if (or (nil? x) (string? x)) x (spi/write-edn queue x)))

(defn- shown-key [queue job]
  (when-some [k (:key job (:former-key job))]
    {(if (string? k) :key :key-edn) (as-text queue k)}))

(defn- shown [payload queue {:keys [id value undecodable] :as job}]
  (merge (shown-id queue id)
         (select-keys job [:state :attempts :due-in-ms :crashed? :successor? :stack-trace])
         (update-vals (select-keys job [:at :failed-at :held-since]) str)
         (into {} (for [k [:error :holder] :when (some? (k job))] [k (as-text queue (k job))]))
         (shown-key queue job)
         (if undecodable {:undecodable undecodable} (payload queue value))))

(defn- state-of [text]
  (if (contains? #{nil "ready" "delayed" "held" "blocked"} text)
    (keyword text)
    (request/refuse 400 "state must be ready, delayed, held or blocked.")))

(defn page
  "Lists jobs. `(payload queue value)` returns the JSON fields for a job's value."
  [payload {queue :handle} {{:strs [state limit cursor] :as params} :params}]
  (let [opts (merge {:state (state-of state), :limit (handles/page-size limit), :after cursor} (given-key params))]
    (handles/read-json queue (fn [_]
                               (let [{:keys [jobs next]} (queues/jobs queue opts)]
                                 (cond-> {:jobs (mapv #(shown payload queue %) jobs)}
                                   next (assoc :next next)))))))

(defn listing
  "A [[page]] of an ordinary queue."
  [context request]
  (page payloads/as-json context request))

(def ^:private no-such-job "There is no such job. It may be finished; a generated id must be passed as ref.")

(defn one
  "Shows one job."
  [{queue :handle} {:keys [params]}]
  (handles/read-json queue #(shown payloads/as-json % (or (queues/job % (given-id params))
                                                          (request/refuse 404 no-such-job)))))

(defn cancel!
  "Removes one job."
  [{queue :handle} {:keys [params]}]
  (handles/found (queues/cancel! queue (given-id params)) no-such-job))

(defn reschedule!
  "Changes when one job is due."
  [{queue :handle} {:keys [params]}]
  (handles/found (queues/reschedule! queue (given-id params)
                                     (or (times/due params)
                                         (request/refuse 400 "Specify the new due time with delay or at.")))
                 "No such job is waiting. It may be held or finished; a generated id must be passed as ref."))

(defn purge!
  "Removes all jobs that are not held."
  [{queue :handle} _]
  (then (queues/purge! queue) #(response/json 200 {:purged %})))
