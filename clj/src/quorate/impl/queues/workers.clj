(ns quorate.impl.queues.workers
  "Worker threads that take jobs and pass them to a user function."
  (:require [quorate.impl.node :as node]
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

(defn- unfinished?
  "True if the worker must still finish `job`. Closing the store has already requeued it."
  [rt job]
  (and (job/held? job) (not (node/closed? rt))))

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
      (report/report! rt :work t {:key (:id job)})
      (when (unfinished? rt job)
        (report/reported [rt :work {:key (:id job)}]
          @(job/retry! job nil (reason t)))))
    (finally
      (job/close! job))))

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

;; `threads` holds `[thread pending-take]` pairs.
(deftype-once Workers [threads ^AtomicBoolean closed]
  Closeable
  (close [_]
    (.set closed true)
    (doseq [[_ pending-take] threads]
      (some-> ^Answer @pending-take (.complete nil)))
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
                                              #(work! queue f within-ms closed pending-take))
                    pending-take]))]
    (Workers. (mapv worker (range threads)) closed)))
