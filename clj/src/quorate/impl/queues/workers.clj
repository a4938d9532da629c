(ns quorate.impl.queues.workers
  "Worker threads that take jobs and pass them to a user function."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.queues.dispatcher :as dispatcher]
            [quorate.impl.queues.job :as job]
            [quorate.impl.queues.worker-registry :as registry]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report])
  (:import (java.io Closeable)
           (java.util Arrays)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const default-grace-ms "How long close waits for running jobs before interrupting them." 10000)
(def ^:private ^:const pause-ms "Delay after the store failed a worker." 500)
(def ^:private no-space-pause-ms "Delay before a job is released because the store had no room." 5000)

;; A worker's `:state` is an atom of its pending take (`:taking`), its running `:job`, why that was `:lost`, and
;; whether the worker is `:stopping?` or even `:aborted?`. The atom's monitor keeps an interrupt from hitting the next
;; job.

(defn- report! [{{:keys [rt name]} :queue} job failure]
  (if (node/closed? rt)
    (log/debug failure "Closing the store aborted the job" (:id job))
    (report/report! rt :work failure {:key (:id job), :queue name})))

(defn- on-lost! [{:keys [state interrupt?] :as worker} ^Thread thread job error]
  (locking state
    (when (identical? (:state (:inside job)) (:state (:inside (:job @state))))
      (swap! state assoc :lost (:cause (ex-data error)))
      (when interrupt? (.interrupt thread))))
  (report! worker job error))

(defn- stop! [{:keys [state]}]
  (some-> ^Answer (:taking (swap! state assoc :stopping? true)) (.complete nil)))

(defn- abort! [{:keys [state]} ^Thread thread]
  (locking state
    (some-> (:job (swap! state assoc :aborted? true)) job/abort!)
    (.interrupt thread)))

(defn- check-not-hogging
  "Fails an attempt if earlier ones, having ignored their timeout's interrupt, still block half of the threads."
  [{:keys [states]} {:keys [attempt inside]}]
  (when (> (long attempt) 1)
    (let [hung? (fn [{:keys [lost job]}]
                  (and (= :timeout lost) (Arrays/equals ^bytes (:place inside) ^bytes (:place (:inside job)))))
          hung  (count (filter (comp hung? deref) states))]
      (when (>= (* 2 hung) (count states))
        (throw (errors/error :raft/overloaded
                             (str "Timed-out attempts of this job still block " hung " of " (count states)
                                  " worker threads. Make the handler respond to interrupts, or poll held?.")))))))

(defn- no-space? [failure]
  (some #(= :raft/no-space (:error (ex-data %))) (take 10 (iterate ex-cause failure))))

(defn- handle!
  "Calls the handler. Returns the action for `job`, in case it is still held."
  [{:keys [f state] :as worker} job]
  (let [failure (try (check-not-hogging worker job) (f job) nil (catch Throwable t t))
        {:keys [lost aborted?]} @state]
    (cond
      (or lost aborted?)                       (do (log/debug failure "Interrupted the job" (:id job))
                                                   job/release)
      (nil? failure)                           job/done
      (instance? InterruptedException failure) job/closed
      ;; Not the job's fault: counting these attempts would turn the whole queue into dead letters.
      (no-space? failure)                      (do (report! worker job failure)
                                                   (try (Thread/sleep (long no-space-pause-ms))
                                                        (catch InterruptedException _ nil))
                                                   job/release)
      :else                                    (do (report! worker job failure)
                                                   (job/retry job nil failure)))))

(defn- process! [{:keys [state] :as worker} job]
  (let [{:keys [stopping?]} (locking state (swap! state assoc :job job, :lost nil))
        settling            (job/finish! job (if (and (not stopping?) (job/runnable? job))
                                               (handle! worker job)
                                               job/release))
        {:keys [aborted?]}  (locking state
                              (Thread/interrupted)
                              (swap! state dissoc :job :taking))]
    (try
      ;; Close must not hang in an outage; the job is still settled afterwards.
      (when settling
        (if aborted? (deref settling (:timeout-ms (:queue worker)) nil) @settling))
      (catch clojure.lang.ExceptionInfo e
        (report! worker job e)))))

(defn- next-job!
  "Blocks for a job, or returns nil if the worker is stopping."
  [{:keys [queue within-ms interrupt? state] :as worker}]
  (let [on-lost (partial on-lost! worker (Thread/currentThread))
        taking  (dispatcher/take! queue {:within-ms within-ms, :on-lost on-lost, :outlast-outage? (not interrupt?)})]
    (when (:stopping? (swap! state assoc :taking taking))
      (.complete taking nil))
    @taking))

(defn- work! [{:keys [state] :as worker}]
  (while (not (:stopping? @state))
    (try
      (some->> (next-job! worker) (process! worker))
      (catch InterruptedException _ nil)
      (catch clojure.lang.ExceptionInfo e
        (cond
          (errors/closed? e)                    (stop! worker)
          (= :raft/denied (:error (ex-data e))) (do (report! worker nil e) (stop! worker))
          :else                                 (do (report! worker nil e) (Thread/sleep (long pause-ms))))))))

(deftype-once Workers [by-thread grace-ms]
  Closeable
  (close [_]
    (run! stop! (vals by-thread))
    (let [running (background/await-threads! (keys by-thread) grace-ms)]
      (run! #(abort! (by-thread %) %) running)
      ;; Handlers that close their own workers would wait for each other.
      (when-not (contains? by-thread (Thread/currentThread))
        (run! interrupts/join! running)))))

(defn start!
  "See [[quorate.queues/work!]]."
  ^Closeable [queue f {:keys [threads within-ms grace-ms interrupt?] :or {threads 1}}]
  (let [states (vec (repeatedly threads #(atom {})))
        leave! (registry/register! queue threads)
        alive  (atom threads)
        run    #(try (work! %) (finally (when (= 0 (swap! alive dec)) (leave!))))
        start  (fn [n state]
                 (let [worker {:queue queue, :f f, :within-ms within-ms, :state state, :states states
                               :interrupt? (not (false? interrupt?))}]
                   [(background/start-thread! (:rt queue) (str "quorate-work-" (:name queue) "-" n)
                                              #(run worker)
                                              (fn [_] (stop! worker))
                                              {:grace-ms grace-ms, :abort! #(abort! worker %)})
                    worker]))]
    (Workers. (into {} (map-indexed start) states) (or grace-ms default-grace-ms))))
