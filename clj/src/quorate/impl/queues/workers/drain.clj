(ns quorate.impl.queues.workers.drain
  "Stops a pool of workers in bounded time. Closing, the shutdown hook and frameworks such as Spring all drain this way.

  `by-thread` maps the pool's threads to their workers; see `quorate.impl.queues.workers` for their `:state`."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const unwind-ms "How long interrupted handlers get to end." 2000)
(def ^:private ^:const exit-check-ms "How soon a drain notices that a handler has called System.exit." 100)
(def ^:private ^:const record-ms "How long the cluster gets to record the failure of such a handler's job." 5000)

(defn- job-of [{:keys [state]}]
  (:job @state))

(defn stop!
  "Makes the worker take no more jobs."
  [{:keys [state]}]
  (some-> ^Answer (:taking (swap! state assoc :stopping? true)) (.complete nil)))

(defn abort!
  "Interrupts the worker at the end of its grace period."
  [{:keys [state]} ^Thread thread]
  (locking state
    (let [[{:keys [job lost aborted?]}] (swap-vals! state assoc :aborted? true)]
      (when (and job (not lost) (not aborted?) (job/in-use? job))
        (log-queue/later
         (log/warn (str "Interrupted the " (job/label job) ", because its grace period for shutting down has ended. It"
                        " will start again without using an attempt. Raise the grace period if jobs need longer."))))
      (some-> job job/abort!)
      (.interrupt thread))))

(defn- exits?
  "Such a thread waits for the shutdown hooks, and never continues."
  [^Thread thread]
  (some (fn [^StackTraceElement frame]
          (and (= "java.lang.Runtime" (.getClassName frame)) (= "exit" (.getMethodName frame))))
        (.getStackTrace thread)))

(defn- fail-exited!
  "A job that has ended the JVM uses its attempt, or it would end one process after the other for ever."
  [{:keys [framework?] :as worker}]
  (let [job    (job-of worker)
        ;; Both texts are released, and programs can read them in dead letters.
        reason (if framework? "The handler shut the application down." "The handler called System.exit.")]
    (when-let [recorded (when job (job/finish! job (job/retry job nil reason)))]
      (log/warn (str "The handler of the " (job/label job) " called System.exit, so this attempt has failed."))
      (try
        (interrupts/uninterrupted #(deref recorded record-ms nil))
        (catch Exception e
          (log/warn e (str "Failed to record that the " (job/label job) " ended the application.")))))))

(defn- await-workers!
  "Waits for `ms` at most. Returns the `threads` that are still busy, except those that are ending the JVM."
  [by-thread threads ^long ms]
  (let [began (System/nanoTime)]
    (loop [threads threads]
      (let [exiting (filterv exits? threads)
            busy    (filterv #(.isAlive ^Thread %) (remove (set exiting) threads))
            left-ms (- ms (quot (- (System/nanoTime) began) 1000000))]
        (run! fail-exited! (map by-thread exiting))
        (if (and (seq busy) (pos? left-ms))
          (recur (background/await-threads! busy (min left-ms exit-check-ms)))
          busy)))))

(defn- drain!
  "Stops the workers, and aborts those that outlast `grace-ms`. Returns the threads that ignore this. The `closer` is
  neither awaited nor interrupted, and `wait-ms` is how long the aborted ones get."
  [by-thread closer grace-ms wait-ms]
  (run! stop! (vals by-thread))
  (let [late (await-workers! by-thread (keys (dissoc by-thread closer)) grace-ms)]
    (run! #(abort! (by-thread %) %) late)
    (await-workers! by-thread late wait-ms)))

(defn- warn-busy! [worker consequence]
  (when-let [job (job-of worker)]
    (log/warn (str "The handler of the " (job/label job) " is still busy after the grace period, and ignores its"
                   " interrupt. " consequence " Give its I/O a timeout, or check whether the job is still held."))))

(defn close!
  "Drains the pool, and then waits for the remaining handlers, so that nobody else starts their jobs meanwhile."
  [by-thread grace-ms]
  (let [closer (Thread/currentThread)]
    (if (contains? by-thread closer)
      ;; Handlers that close their own workers would wait for each other.
      (drain! by-thread closer grace-ms 0)
      (let [busy (drain! by-thread closer grace-ms unwind-ms)]
        (run! #(warn-busy! (by-thread %) "Closing the workers waits for it, and keeps its job meanwhile.") busy)
        (await-workers! by-thread busy Long/MAX_VALUE)))
    nil))

(defn detach!
  "Drains the pool in the background, and then calls `on-drained` unless it is nil. Once this has returned, closing the
  store does not wait for the workers either."
  [rt by-thread grace-ms on-drained]
  (doseq [[thread worker] by-thread]
    (background/detach! rt thread)
    (stop! worker))
  (let [closer (Thread/currentThread)
        drain  (fn []
                 (try
                   (doseq [thread (drain! by-thread closer grace-ms unwind-ms)]
                     (warn-busy! (by-thread thread) "Its job is requeued when it ends, or when the store closes."))
                   (finally
                     (when on-drained
                       (report/reported [rt :on-drained] (.run ^Runnable on-drained))))))]
    (.start (runner/daemon "quorate-close-workers" drain))))

(defn before-exit!
  "Drains the pool, and releases the jobs of the remaining handlers, since those end with the JVM."
  [by-thread grace-ms]
  (doseq [worker (map by-thread (drain! by-thread nil grace-ms unwind-ms))]
    (warn-busy! worker "Its job is requeued, and it ends with the JVM.")
    (some-> (job-of worker) (job/finish! job/release)))
  (log-queue/flush! log-queue/shared unwind-ms))
