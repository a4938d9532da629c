(ns bench.jobs
  "What ordering keys cost, on one server with fsync; see docs/benchmarks.md. The case `plain` uses nothing that release
  0.4.0 lacks, so that it can compare builds."
  (:require [bench.harness :as harness]
            [bench.loops :as loops]
            [bench.rates :as rates]
            [quorate.queues :as q])
  (:import (java.util.concurrent CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)

(def defaults {:only ["plain" "keys" "blocked"], :rounds 6, :jobs 20000, :threads 64, :keys 1000, :blocked 1000000})

(def quick {:rounds 1, :jobs 500, :threads 4, :keys 50, :blocked 2000})

(def ^:private puts-in-flight 1024)
(def ^:private warm-up-rounds 2)
(def ^:private timeout-ms 600000)

(defn- new-queue
  "A queue in a store of its own, so that its jobs do not burden the queue that it is compared with."
  []
  (q/queue (rates/open-store (harness/temporary-directory)) :jobs {:timeout-ms timeout-ms}))

(defn- fill! [queue n options-of]
  (loops/fill! n puts-in-flight #(q/put! queue {:n %} (options-of %))))

(defn- drain!
  "Returns the seconds until `threads` workers have run and acknowledged `n` jobs."
  [queue n threads]
  (let [left (CountDownLatch. n)]
    (harness/seconds
     ;; Closing waits for the last acknowledgements.
     #(with-open [_ (q/work! queue (fn [_] (.countDown left)) {:threads threads, :grace-ms timeout-ms})]
        (when-not (.await left timeout-ms TimeUnit/MILLISECONDS)
          (throw (ex-info (str (.getCount left) " of " n " jobs never ran.") {})))))))

(defn- round!
  "Enqueues the jobs and then works them off. Returns the part of a row that has the rates."
  [{:keys [jobs threads]} {:keys [queue options-of]}]
  (let [before   (:count @queue)
        putting  (fill! queue jobs options-of)
        draining (drain! queue jobs threads)]
    (harness/wait-for "the last acknowledgement" #(= before (:count @queue)))
    {:ops_per_s (/ jobs (+ putting draining)), :more {:puts_per_s (/ jobs putting), :runs_per_s (/ jobs draining)}}))

(defn- summarize! [what xs pattern]
  (let [sorted (vec (sort xs))
        n      (count sorted)
        median (/ (+ (sorted (quot (dec n) 2)) (sorted (quot n 2))) 2)]
    (println (format (str "%s: " pattern " (" pattern " to " pattern ")") what median (first sorted) (peek sorted)))))

(defn- alternate!
  "Measures one or two `systems` in turns. The first is divided by the second."
  [{:keys [rounds quick threads] :as options} variant & [ours theirs :as systems]]
  (doseq [[_ system] (harness/turns (if quick 0 warm-up-rounds) systems)]
    (round! options system))
  (let [rows (->> (harness/turns rounds systems)
                  (mapv (fn [[round system]]
                          (harness/row! (cond-> (harness/with-noise #(round! options system))
                                          true   (assoc :system (:name system), :variant variant, :n threads
                                                        :round round)
                                          theirs (assoc :versus [{:system (:name theirs)}])))))
                  (group-by :system))]
    (doseq [[what rate] [["jobs" :ops_per_s] ["puts" (comp :puts_per_s :more)] ["runs" (comp :runs_per_s :more)]]
            :let [rates #(map rate (rows (:name %)))]]
      (if theirs
        (summarize! (str (:name ours) " / " (:name theirs) ", " what) (map / (rates ours) (rates theirs)) "%.2f")
        (summarize! (str (:name ours) ", " what " per second") (rates ours) "%.0f")))))

(defn- plain []
  {:name "plain queue", :queue (new-queue), :options-of (constantly nil)})

(defn- keyed [{n :keys}]
  {:name (str n " keys"), :queue (new-queue), :options-of (fn [i] {:key (mod i n)})})

(defn- beside-blocked-key
  "Like [[keyed]], but another key has a backlog behind a job that is delayed for a day."
  [{:keys [blocked] :as options}]
  (let [{:keys [queue] :as system} (keyed options)]
    (q/put!! queue {:n 0} {:key :blocked, :delay-ms 86400000})
    (println (format "Enqueued %d blocked jobs in %.1f s." blocked (fill! queue blocked (constantly {:key :blocked}))))
    (update system :name str " beside " blocked " blocked jobs")))

(defn measure! [{:keys [only] :as options}]
  (doseq [variant only]
    (harness/attempt! variant #(apply alternate! options variant
                                      (case variant
                                        "plain"   [(plain)]
                                        "keys"    [(keyed options) (plain)]
                                        "blocked" [(beside-blocked-key options) (keyed options)])))))
