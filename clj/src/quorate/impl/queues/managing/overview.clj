(ns quorate.impl.queues.managing.overview
  "Summaries of queues for operators. They block, read the local replica, and do a bounded amount of work: `:capped?`
  says that some count is only a lower bound."
  (:require [quorate.impl.futures :as futures]
            [quorate.impl.queues.managing.attention :as attention]
            [quorate.impl.queues.managing.inspection :as inspection]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.impl.queues.workers.registry :as registry]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private count-max 10000)
(def ^:private sample-max "How many delayed jobs are checked for an error." 100)

(defn- scan
  "Reduces the keys in `state` with `(f acc entry)`, up to [[count-max]] of them. Returns `[count acc]`."
  [queue state f init]
  @(layout/reduce-pages! queue :local (get queue state) {:keys-only? true}
                         (fn [[n acc] page]
                           (let [n   (+ (long n) (count page))
                                 acc (reduce f acc page)]
                             (if (< n (long count-max)) [n acc] (reduced [count-max acc]))))
                         [0 init]))

(defn- capped-count ^long [queue state]
  (first (scan queue state (fn [acc _] acc) nil)))

(defn- totals [{:keys [rt prefix timeout-ms] :as queue}]
  (or @(entries/total! rt :local prefix timeout-ms)
      ;; The dead-letter queues of 0.3.0 are not declared.
      (let [n (capped-count queue :all)]
        (cond-> {:count n, :capped? (= n count-max)} (zero? n) (assoc :bytes 0)))))

(defn- held-jobs
  "A claim creates a job's key, so only one value has to be read."
  [queue]
  (let [[n oldest] (scan queue :held #(if %1 (min-key :create-revision %1 %2) %2) nil)
        value      (when oldest (:value @(layout/read! queue :local (:key oldest))))]
    {:held n, :oldest-held-age-ms (inspection/age-ms value :claimed-ms)}))

(defn- count-failed
  "How many of the jobs at `positions` have an error, judging by a sample."
  [queue positions]
  (let [sample  (vec (take-nth (inc (quot (dec (count positions)) (long sample-max))) positions))
        details @(futures/all (mapv #(inspection/details! queue %) sample))]
    (quot (* (count positions) (count (filter :error details))) (count sample))))

(defn- delayed-jobs
  "A job that is unchanged since it was enqueued cannot have failed, so a queue of scheduled jobs needs no more reads."
  [{:keys [delayed] :as queue}]
  (let [[n changed] (scan queue :delayed
                          (fn [changed {k :key, :keys [mod-revision]}]
                            (let [position (entries/position-of k delayed)]
                              (cond-> changed (not= mod-revision (first position)) (conj position))))
                          [])]
    {:delayed n, :retrying (if (seq changed) (min (long n) (long (count-failed queue changed))) 0)}))

(def ^:private unready [:held :delayed :blocked :successors])

(defn- by-state [queue ^long total]
  (if (zero? total)
    (zipmap (list* :ready :retrying unready) (repeat 0))
    (let [states     (merge (held-jobs queue)
                            (delayed-jobs queue)
                            {:blocked (capped-count queue :blocked), :successors (capped-count queue :successors)})
          counts     (map states unready)
          capped?    (= count-max (reduce max counts))
          next-value (inspection/next-value queue)]
      (assoc states
             :ready         (if capped? (capped-count queue :ready) (max 0 (- total (long (reduce + counts)))))
             :capped?       capped?
             :letter?       (some-> next-value layout/letter?)
             :oldest-age-ms (inspection/age-ms next-value :due-ms)))))

(defn- source
  "The name of the queue that uses `queue` as its default dead-letter queue, or nil."
  [{:keys [rt timeout-ms], queue-name :name, :as queue}]
  (when (and (vector? queue-name) (= [:dead] (rest queue-name)))
    (let [parent (layout/sibling queue (first queue-name))]
      (when (and @(entries/total! rt :local (:prefix parent) timeout-ms)
                 (= queue-name (:dead @(layout/options! parent :local))))
        (:name parent)))))

(defn summary
  "`:count :bytes :ready :delayed :retrying :held :blocked :successors :dead :completed :failed :workers :processes
  :attention`, and optionally `:oldest-age-ms :oldest-held-age-ms :limit :concurrency :paused? :capped?`. A paused
  queue's jobs still count as ready, and retrying ones as delayed. `:dead-queue` names a dead-letter queue other than
  the default, and `:source` is the queue whose default this one is. `:missing?` says that the name is not in use."
  [rt queue-name]
  (let [queue   (layout/target rt queue-name entries/local-timeout-ms nil)
        options @(layout/options! queue :local)
        total   (totals queue)
        states  (by-state queue (long (:count total)))
        dead    (totals (layout/sibling queue (:dead options)))
        {:keys [processes more?]} (registry/processes queue)
        counts  (into {} (filter val)
                      (merge (dissoc states :letter?)
                             {:completed 0, :failed 0}
                             (select-keys total [:count :bytes :completed :failed])
                             (select-keys options [:limit :concurrency :paused?])
                             {:dead-queue (when (not= (:dead options) (layout/default-dead-name queue)) (:dead options))
                              :source     (source queue)
                              :missing?   (and (nil? (:declared total)) (zero? (long (:count total)))
                                               (zero? (long (:count dead))) (empty? processes))}
                             {:dead      (:count dead)
                              :workers   (transduce (map :threads) + processes)
                              :processes processes
                              :capped?   (or more? (some :capped? [total states dead]))}))]
    (assoc counts :attention (attention/reasons (merge counts (select-keys total [:failed-in-a-row]))
                                                (:letter? states)))))
