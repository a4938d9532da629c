(ns quorate.impl.queues.workers
  "Worker threads that take jobs and pass them to a user function."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.node :as node]
            [quorate.impl.queues.dispatcher :as dispatcher]
            [quorate.impl.queues.job :as job]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report])
  (:import (java.io Closeable)
           (java.util.concurrent.atomic AtomicBoolean)
           (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(def ^:private ^:const grace-ms "How long close waits for running jobs before interrupting them." 10000)
(def ^:private ^:const pause-ms "Delay after a failed take." 500)

(defn- reason [^Throwable failure]
  (str (.getName (class failure)) (when-let [message (ex-message failure)] (str ": " message))))

(defn- aborted?
  "True if closing the store has cut running jobs short. The engine requeues them, however their handlers end."
  [rt]
  (or (background/aborting? rt) (node/closed? rt)))

(defn- unfinished? [rt job]
  (and (job/held? job) (not (aborted? rt))))

(defn- report-failure! [rt job failure]
  (if (aborted? rt)
    (log/debug failure "Closing the store aborted the job" (:id job))
    (report/report! rt :work failure {:key (:id job)})))

(defn- process!
  "Calls `(f job)`, then acknowledges or retries the job unless `f` already has."
  [rt f job]
  (try
    (f job)
    (when (unfinished? rt job)
      @(job/done! job))
    (catch InterruptedException e
      ;; The workers are closing, or `f` interrupted itself. The job is requeued.
      (throw e))
    (catch Throwable t
      (report-failure! rt job t)
      (when (unfinished? rt job)
        (try
          @(job/retry! job nil (reason t))
          (catch Throwable failure
            (report-failure! rt job failure)))))
    (finally
      ;; Otherwise another consumer of the closing store could take the job and use up a second attempt.
      (when-not (aborted? rt)
        (job/close! job)))))

(defn- next-job!
  "Blocks for a job, or returns nil if `closed`. Publishes its future in `pending-take`, so that close can end the
  wait."
  [queue within-ms ^AtomicBoolean closed pending-take]
  (let [taking (dispatcher/take! (:dispatcher queue) {:within-ms within-ms})]
    (reset! pending-take taking)
    (when (.get closed)
      (.complete taking nil))
    @taking))

(defn- work!
  "A worker's main loop."
  [{:keys [rt] :as queue} f within-ms ^AtomicBoolean closed pending-take]
  ;; Clear any interrupt left by the previous job. Close sets `closed` before interrupting, so it is not missed.
  (Thread/interrupted)
  (when-not (.get closed)
    (when (try
            (when-let [job (next-job! queue within-ms closed pending-take)]
              (process! rt f job))
            true
            (catch InterruptedException _
              (not (.get closed)))
            (catch clojure.lang.ExceptionInfo e
              (when-not (= :raft/shutdown (:error (ex-data e)))
                (report/report! rt :work e)
                (Thread/sleep (long pause-ms))
                true)))
      (recur queue f within-ms closed pending-take))))

(defn- stop-taking! [^AtomicBoolean closed pending-take]
  (.set closed true)
  (some-> ^Answer @pending-take (.complete nil)))

;; `threads` holds `[thread pending-take]` pairs.
(deftype-once Workers [threads ^AtomicBoolean closed]
  Closeable
  (close [_]
    (doseq [[_ pending-take] threads]
      (stop-taking! closed pending-take))
    (let [running (interrupts/join-all! (map first threads) grace-ms)]
      (run! #(.interrupt ^Thread %) running)
      (run! interrupts/join! running))))

(defn start!
  "See [[quorate.queues/work!]]."
  ^Closeable [{queue :inside, queue-name :name} f {:keys [threads within-ms] :or {threads 1}}]
  (let [closed (AtomicBoolean.)
        worker (fn [n]
                 (let [pending-take (atom nil)]
                   [(background/start-thread! (:rt queue) (str "quorate-work-" queue-name "-" n)
                                              #(work! queue f within-ms closed pending-take)
                                              (fn [_] (stop-taking! closed pending-take)))
                    pending-take]))]
    (Workers. (mapv worker (range threads)) closed)))
