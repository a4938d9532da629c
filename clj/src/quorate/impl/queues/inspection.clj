(ns quorate.impl.queues.inspection
  "Reads a queue's statistics and jobs without creating or taking anything."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.dead-letter :as dead-letter]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.encoded :as encoded]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.layout :as layout])
  (:import (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const read-timeout-ms "Timeout for reads from the local replica." 10000)
(def ^:private ^:const page-max "Maximum jobs per page." 1000)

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
  (or (some-> @(entries/total! rt :local prefix timeout-ms) (select-keys [:count :bytes]))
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
    (cond-> (assoc (totals queue)
                   :oldest (some-> oldest :key (entries/position-of ready) first)
                   :held   @held
                   :dead   @dead)
      limit (assoc :limit limit))))

;; ------------------------------------------------------------------------------------------------ finding a job

(defn- at-place!
  "A future of the entry of the job at `place`, in whichever state, or of nil."
  [{:keys [rt ready delayed held timeout-ms] :as queue} place]
  (let [ks    (mapv #(layout/key-at % place) [ready delayed held])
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

(defn find!
  "A future of the entry of the job `id`, or of nil. A given id takes precedence over a generated one."
  ^Answer [queue id]
  (-> (layout/read! queue :linearizable (layout/id-key queue id))
      (futures/then (fn [{:keys [value mod-revision]}]
                      (let [position (some-> value codec/decode)]
                        (cond
                          (vector? position) (entries/key-suffix (conj position id))
                          position           (written-at! queue id mod-revision)
                          :else              (layout/generated-place id)))))
      (futures/then #(some->> % (at-place! queue)))))

;; ---------------------------------------------------------------------------------------------- describing jobs

(defn- due [{:keys [rt timeout-ms]} k]
  (let [{:keys [ttl-ms expires-at]} @(entries/ask! rt (read/ttl-request encoded/coder (:local wire/consistencies) k)
                                                   timeout-ms read/ttl-answer)]
    (if expires-at {:at expires-at} {:due-in-ms (or ttl-ms 0)})))

(defn- describe [{:keys [types all] :as queue} {k :key, value :value}]
  (let [{:keys [state position]} (layout/locate queue k)]
    (merge {:id       (dead-letter/job-id position)
            :state    state
            :attempts (layout/attempts value)
            :cursor   (layout/bytes->text (layout/suffix-of all k))}
           (try
             {:value (codec/decode types value)}
             (catch Exception e
               {:value nil, :undecodable (or (ex-message e) (str e))}))
           (when (= :delayed state)
             (due queue k)))))

(defn job
  "See [[quorate.queues/job]]."
  [queue id]
  (some->> @(find! queue id) (describe queue)))

(defn- cursor-key [{:keys [all]} cursor]
  (layout/key-at all (or (layout/text->bytes cursor)
                         (throw (errors/error :raft/invalid ":after must be the :next cursor of an earlier page."
                                              {:key :after})))))

(defn jobs
  "See [[quorate.queues/jobs]]."
  [queue {:keys [state limit after] :or {state :all, limit 100}}]
  (let [page @(layout/page! queue :linearizable (get queue state)
                            {:limit (min (long limit) (long page-max)), :after (some->> after (cursor-key queue))})
        jobs (mapv #(describe queue %) (:entries page))]
    {:jobs jobs, :next (when (:more? page) (:cursor (peek jobs)))}))
