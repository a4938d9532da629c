(ns quorate.impl.queues.managing.inspection
  "Reads a queue's statistics and finds its jobs, without creating or taking anything."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.job-details :as job-details]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout])
  (:import (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const read-timeout-ms "Timeout for reads from the local replica." 10000)

(defn local-options [queue]
  @(layout/options! (assoc queue :timeout-ms read-timeout-ms) :local))

(defn exists!
  "A future of whether the queue is declared or, like a dead-letter queue, merely has jobs."
  ^Answer [{:keys [rt prefix all timeout-ms] :as queue}]
  (futures/then (entries/total! rt :linearizable prefix timeout-ms)
                #(or (some? %)
                     (futures/then (layout/page! queue :local all {:limit 1, :keys-only? true})
                                   (comp boolean seq :entries)))))

(defn- totals [{:keys [rt prefix all timeout-ms] :as queue}]
  (or (some-> @(entries/total! rt :local prefix timeout-ms) (select-keys [:count :bytes :completed :failed]))
      @(layout/reduce-pages! queue :local all nil
                             (partial reduce (fn [sums {:keys [key value]}]
                                               (merge-with + sums {:count 1, :bytes (+ (count key) (count value))})))
                             {:count 0, :bytes 0})))

(defn statistics
  "See [[quorate.queues/queue]]."
  [{:keys [ready held] :as queue}]
  (let [queue                (assoc queue :timeout-ms read-timeout-ms)
        {:keys [limit dead]} (local-options queue)
        held                 (layout/count! queue :local held)
        dead                 (layout/count! queue :local (:all (layout/sibling queue dead)))
        [oldest]             (:entries @(layout/page! queue :local ready {:limit 1, :keys-only? true}))]
    (cond-> (assoc (select-keys (totals queue) [:count :bytes])
                   :oldest (some-> oldest :key (entries/position-of ready) first)
                   :held   @held
                   :dead   @dead)
      limit (assoc :limit limit))))

(defn next-value
  "The stored value of the first ready job, or nil. Blocks."
  [queue]
  (:value (first (:entries @(layout/page! queue :local (:ready queue) {:limit 1})))))

(defn age-ms
  "How long ago the time `k` of the [[layout/header]] of a job's stored `value` was, or nil."
  [value k]
  (when-let [epoch-ms (some-> value layout/header k)]
    (max 0 (- (System/currentTimeMillis) (long epoch-ms)))))

(defn stats
  "See [[quorate.queues/stats]]."
  [queue]
  (let [queue   (assoc queue :timeout-ms read-timeout-ms)
        options (local-options queue)
        total   (totals queue)
        ;; One at a time, because a replica allows few concurrent counts.
        others  (into {} (for [state [:held :delayed :blocked :successors]]
                           [state @(layout/count! queue :local (get queue state))]))]
    (merge {:completed 0, :failed 0}
           total
           others
           {:ready         (max 0 (- (long (:count total)) (long (reduce + (vals others)))))
            :dead          (:count (totals (layout/sibling queue (:dead options))))
            :oldest-age-ms (age-ms (next-value queue) :due-ms)
            :paused?       (true? (:paused? options))}
           (select-keys options [:limit :concurrency]))))

;; ------------------------------------------------------------------------------------------------ finding a job

(defn at-place!
  "A future of the entry of the job at `place`, in whichever state, or of nil."
  ^Answer [{:keys [rt ready delayed held blocked timeout-ms] :as queue} place]
  (let [ks    (mapv #(layout/key-at % place) [ready delayed held blocked])
        found (fn [entries] (first (filter :value (map #(assoc %1 :key %2) entries ks))))]
    (futures/then (futures/all (mapv #(layout/read! queue :local %) ks))
                  (fn [entries]
                    (or (found entries)
                        ;; The job may have moved between the reads. Only a command reads several keys atomically.
                        (when (apply not= (map :revision entries))
                          (futures/then (entries/submit! rt :job [] (mapv #(vector :get %) ks) timeout-ms)
                                        (comp found :results))))))))

(defn- written-at!
  "A future of the place of the job `id` that 0.3.0 enqueued at `revision`, without recording its position."
  [{:keys [ready delayed held] :as queue} id revision]
  (let [suffix   (entries/key-suffix [id])
        place-of (fn [{k :key}]
                   (let [{:keys [position place]} (layout/locate queue k)]
                     (when (Arrays/equals suffix (entries/key-suffix (drop 2 position)))
                       (reduced place))))
        search   #(layout/reduce-pages! queue :local (layout/key-at % (entries/element-bytes revision))
                                        {:keys-only? true} (fn [_ entries] (some place-of entries)) nil)]
    (futures/then (futures/all (mapv search [ready held delayed ready])) #(some identity %))))

(defn details!
  "A future of the [[job-details/details]] of the job at `position`, or of nil."
  ^Answer [queue position]
  (futures/then (layout/read! queue :local (layout/details-key queue position)) (comp job-details/details :value)))

(defn attempts-left!
  "A future of how many attempts follow the `attempt` of the job at `place`, or of `:unlimited`."
  ^Answer [queue {:keys [attempts default-attempts?] :as _options} place attempt]
  (futures/then (if default-attempts? (details! queue (entries/position-of place entries/no-bytes)) (futures/done nil))
                #(if (:key %) :unlimited (max 0 (- (long attempts) (long attempt))))))

(defn head!
  "A future of the [[job-details/head]] of the encoded `ordering` key, or of nil."
  ^Answer [queue consistency ordering]
  (futures/then (layout/read! queue consistency (layout/head-key queue ordering)) (comp job-details/head :value)))

(defn- moved-from!
  "A future of the entry of the job that left `place` when it became the head of its ordering key, or of nil."
  [queue place]
  (let [position (entries/position-of place entries/no-bytes)
        same?    #(= [(dead-letter/job-id position) :generated] (drop 2 (:position (layout/locate queue (:key %)))))]
    (-> (details! queue position)
        (futures/then #(some->> (:key %) (head! queue :local)))
        (futures/then #(some->> (:place %) (at-place! queue)))
        (futures/then #(when (and % (same? %)) %)))))

(defn- generated! [queue id]
  (when-let [place (layout/generated-place id)]
    (futures/then (at-place! queue place) #(or % (moved-from! queue place)))))

(defn- given! [queue id {:keys [value mod-revision]}]
  (let [position (codec/decode value)]
    (if (vector? position)
      (at-place! queue (entries/key-suffix (conj position id)))
      (futures/then (written-at! queue id mod-revision) #(some->> % (at-place! queue))))))

(defn find!
  "A future of the entry of the job `id`, or of nil. A given id takes precedence over a generated one."
  ^Answer [queue id]
  (let [marker! #(layout/read! queue % (layout/id-key queue id))
        lookup! #(if (:value %) (given! queue id %) (generated! queue id))]
    (futures/then (marker! :linearizable)
                  (fn [marker]
                    (if (:value marker)
                      ;; The job moves if it is unblocked in the meantime.
                      (futures/then (lookup! marker) #(or % (futures/then (marker! :local) lookup!)))
                      (lookup! marker))))))
