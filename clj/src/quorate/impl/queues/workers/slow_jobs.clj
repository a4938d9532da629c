(ns quorate.impl.queues.workers.slow-jobs
  "Warns about handlers that may hang. One timer serves a whole pool, so a job only costs a reading of the clock."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.futures :as futures]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.node :as node]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.schedules :as schedules]
            [quorate.impl.threads.background :as background])
  (:import (java.time Instant)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private check-ms 5000)
(def ^:private brief-ms "No warning is about a shorter run." 10000)
(def ^:private slow-ms "A job without a timeout gets a warning after this long." 300000)

(defn- due?
  "Whether a run of `ran-ms` has lasted twice as long as at the worker's last warning about it."
  [{:keys [began-ns warned]} ran-ms]
  (let [warned-ms (if (= began-ns (:began-ns warned)) (long (:ran-ms warned)) 0)]
    (<= (max (long brief-ms) (* 2 warned-ms)) (long ran-ms))))

(defn- warn!
  "Logs the stack of `thread`, unless it has moved on, or an overlapping check has warned meanwhile."
  [state ^Thread thread job ran-ms advice]
  (let [stack    (.getStackTrace thread)
        warns?   #(and (identical? job (:job %)) (due? % ran-ms))
        [before] (swap-vals! state #(cond-> % (warns? %) (assoc :warned {:began-ns (:began-ns %), :ran-ms ran-ms})))]
    (when (warns? before)
      (log-queue/later
       (log/warn (doto (Throwable. (str "The stack of " (.getName thread))) (.setStackTrace stack))
                 (str "The " (job/label job) " has been running for " (quot (long ran-ms) 1000) " s. " advice))))))

(defn- skipping-ticks!
  "A future of whether `job` belongs to a schedule that has skipped a tick during the last `ran-ms`."
  [job ran-ms]
  (futures/then (futures/attempt #(schedules/exclusive-of! (:queue (:inside job)) (:id job)))
                (fn [{^Instant last-tick :last}]
                  (and last-tick (< (- (System/currentTimeMillis) (long ran-ms)) (.toEpochMilli last-tick))))))

(defn- check! [thread {:keys [state within-ms]}]
  (let [{:keys [job lost began-ns] :as current} @state]
    (when job
      (let [ran-ms (quot (- (System/nanoTime) (long began-ns)) 1000000)
            warn!  (partial warn! state thread job ran-ms)]
        (when (due? current ran-ms)
          (futures/on-complete!
           (skipping-ticks! job ran-ms)
           (fn [skipping? failure]
             (some-> failure (log/debug "Failed to read the schedule of a slow job."))
             (cond
               lost
               (warn! (str "This process has lost the job, but its handler still occupies a thread. Give its I/O a"
                           " timeout, or check whether the job is still held."))

               skipping?
               (warn! (str "Its schedule skips every tick, on all instances, until this run ends. If it hangs, cancel"
                           " the job, and give the handler a timeout."))

               (and (nil? within-ms) (<= (long slow-ms) ran-ms))
               (warn! "If it hangs, cancel the job. A timeout for the handler replaces this warning.")))))))))

(defn watch!
  "Checks the workers of `by-thread` periodically, until the future `ended` completes."
  [rt by-thread ^CompletableFuture ended]
  (let [timer (atom nil)
        over? #(or (.isDone ended) (node/closed? rt))]
    (letfn [(schedule! []
              (reset! timer (background/later! rt check-ms tick!))
              (when (over?)
                (future-cancel @timer)))
            (tick! []
              (when-not (over?)
                (schedule!)
                (run! (fn [[thread worker]] (check! thread worker)) by-thread)))]
      (schedule!)
      (futures/on-complete! ended (fn [_ _] (future-cancel @timer))))))
