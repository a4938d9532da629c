(ns quorate.impl.queues.overview
  "Summaries of queues for operators. They block, read the local replica, and do a bounded amount of work: `:capped?`
  says that some count is only a lower bound."
  (:require [quorate.impl.queues.entries :as entries]
            [quorate.impl.queues.inspection :as inspection]
            [quorate.impl.queues.layout :as layout]
            [quorate.impl.queues.worker-registry :as registry]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private count-max 10000)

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

(def ^:private unready [:held :delayed :blocked :successors])

(defn- by-state [queue ^long total]
  (if (zero? total)
    (zipmap (cons :ready unready) (repeat 0))
    (let [counts  (mapv #(capped-count queue %) unready)
          capped? (= count-max (reduce max counts))]
      (assoc (zipmap unready counts)
             :ready         (if capped? (capped-count queue :ready) (max 0 (- total (long (reduce + counts)))))
             :capped?       capped?
             :oldest-age-ms (inspection/oldest-age-ms queue)))))

(defn summary
  "`:count :bytes :ready :delayed :held :blocked :successors :dead :completed :failed :workers :processes`, and
  optionally `:oldest-age-ms :limit :concurrency :paused? :capped?`. A paused queue's jobs still count as ready."
  [rt queue-name]
  (let [queue   (layout/target rt queue-name entries/local-timeout-ms nil)
        options @(layout/options! queue :local)
        total   (totals queue)
        states  (by-state queue (long (:count total)))
        dead    (totals (layout/sibling queue (:dead options)))
        {:keys [processes more?]} (registry/processes queue)]
    (into {} (filter val)
          (merge states
                 {:completed 0, :failed 0}
                 (select-keys total [:count :bytes :completed :failed])
                 (select-keys options [:limit :concurrency :paused?])
                 {:dead      (:count dead)
                  :workers   (transduce (map :threads) + processes)
                  :processes processes
                  :capped?   (or more? (some :capped? [total states dead]))}))))
