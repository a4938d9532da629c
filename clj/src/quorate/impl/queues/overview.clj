(ns quorate.impl.queues.overview
  "Summaries of queues for operators. They block, read the local replica, and do a bounded amount of work: `:capped?`
  says that some count is only a lower bound."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.layout :as layout]
            [quorate.impl.queues.worker-registry :as registry]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private count-max 10000)
(def ^:private ^:const epoch-ms-min "Where a job has its due time, 0.3.0 stored a running count." 1000000000000)

(defn- capped-count ^long [queue state]
  @(layout/reduce-pages! queue :local (get queue state) {:keys-only? true}
                         (fn [n page]
                           (let [n (+ (long n) (count page))]
                             (if (< n (long count-max)) n (reduced count-max))))
                         0))

(defn- totals [{:keys [rt prefix timeout-ms] :as queue}]
  (or @(entries/total! rt :local prefix timeout-ms)
      ;; The dead-letter queues of 0.3.0 are not declared.
      (let [n (capped-count queue :all)]
        (cond-> {:count n, :capped? (= n count-max)} (zero? n) (assoc :bytes 0)))))

(defn- oldest-age-ms [queue]
  (when-let [{:keys [value]} (first (:entries @(layout/page! queue :local (:ready queue) {:limit 1})))]
    (let [due-ms (codec/number value)]
      (when (<= epoch-ms-min due-ms)
        (max 0 (- (System/currentTimeMillis) due-ms))))))

(defn- by-state [queue ^long total]
  (if (zero? total)
    {:ready 0, :delayed 0, :held 0}
    (let [held    (capped-count queue :held)
          delayed (capped-count queue :delayed)
          capped? (= count-max (max held delayed))]
      {:ready   (if capped? (capped-count queue :ready) (max 0 (- total held delayed)))
       :delayed delayed, :held held, :capped? capped?, :oldest-age-ms (oldest-age-ms queue)})))

(defn summary
  "`:count :bytes :ready :delayed :held :dead :workers :processes`, and optionally `:oldest-age-ms :limit :capped?`."
  [rt queue-name]
  (let [queue   (layout/target rt queue-name entries/local-timeout-ms nil)
        options @(layout/options! queue :local)
        total   (totals queue)
        states  (by-state queue (long (:count total)))
        dead    (totals (layout/sibling queue (:dead options)))
        {:keys [processes more?]} (registry/processes queue)]
    (into {} (filter val)
          (merge states
                 (select-keys total [:count :bytes])
                 {:dead      (:count dead)
                  :limit     (:limit options)
                  :workers   (transduce (map :threads) + processes)
                  :processes processes
                  :capped?   (or more? (some :capped? [total states dead]))}))))
