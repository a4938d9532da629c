(ns quorate.impl.threads.task-queues
  "Lanes: bounded queues of tasks. The tasks of a lane run in order, different lanes in parallel. A slow task only
  delays its own lane, and an idle lane uses no thread."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent Executors ExecutorService LinkedBlockingQueue RejectedExecutionException
                                 ThreadFactory TimeUnit)
           (java.util.concurrent.atomic AtomicBoolean)))

(set! *warn-on-reflection* true)

(def ^:const lane-max "Maximum number of tasks in a lane's queue." 1024)

(deftype-once Pool [^ExecutorService executor ^ThreadLocal mine])

(defn pool
  "A pool of threads for lanes, named `thread-name` and a number."
  [thread-name]
  (let [threads (.factory (.name (runner/daemons thread-name) (str thread-name "-") 1))
        mine    (ThreadLocal.)
        factory (reify ThreadFactory
                  (newThread [_ task]
                    (.newThread threads (fn [] (.set mine true) (.run task)))))]
    (Pool. (Executors/newCachedThreadPool factory) mine)))

(defn mine?
  "True on a thread of `pool`."
  [^Pool pool]
  (some? (.get ^ThreadLocal (.-mine pool))))

(defn stop!
  "Accepts no more tasks, and waits up to `wait-ms` until the queued ones have run; on a thread of the pool itself it
  does not wait."
  [^Pool pool ^long wait-ms]
  (let [^ExecutorService executor (.-executor pool)]
    (.shutdown executor)
    (when-not (mine? pool)
      (interrupts/uninterrupted (fn [] (.awaitTermination executor wait-ms TimeUnit/MILLISECONDS))))))

(deftype-once Lane [^Pool pool ^LinkedBlockingQueue tasks ^AtomicBoolean running])

(defn lane
  "An empty lane of `pool`, for `capacity` tasks or [[lane-max]]."
  ([pool] (lane pool lane-max))
  ([pool capacity] (Lane. pool (LinkedBlockingQueue. (int capacity)) (AtomicBoolean.))))

(defn- drain! [^Lane lane]
  (let [^LinkedBlockingQueue tasks (.-tasks lane)
        ^AtomicBoolean running     (.-running lane)]
    (loop []
      (if-let [task (.poll tasks)]
        (do (runner/guarded "A task threw." (task))
            ;; An interrupt that one task leaves behind must not fail the next.
            (Thread/interrupted)
            (recur))
        (do (.set running false)
            ;; A task may have been added after the last poll, while `running` was still true.
            (when (and (not (.isEmpty tasks)) (.compareAndSet running false true))
              (recur)))))))

(defn- run-soon!
  "Runs the lane's tasks on the pool; returns false if the pool is shut down."
  [^Lane lane]
  (try
    (.execute ^ExecutorService (.-executor ^Pool (.-pool lane)) ^Runnable (fn [] (drain! lane)))
    true
    (catch RejectedExecutionException e
      (log/trace e "A task was submitted after shutdown.")
      (.set ^AtomicBoolean (.-running lane) false)
      false)
    ;; No thread could be started. The next task tries again.
    (catch OutOfMemoryError e
      (.set ^AtomicBoolean (.-running lane) false)
      (throw e))))

(defn empty-lane?
  "True if no task waits in `lane`. One may be running."
  [^Lane lane]
  (.isEmpty ^LinkedBlockingQueue (.-tasks lane)))

(defn offer!
  "Queues `task`, a function without arguments. Returns `:taken`, `:full`, or `:ended` if the pool is shut down; never
  blocks."
  [^Lane lane task]
  (cond
    (.isShutdown ^ExecutorService (.-executor ^Pool (.-pool lane))) :ended
    (not (.offer ^LinkedBlockingQueue (.-tasks lane) task))         :full
    (.compareAndSet ^AtomicBoolean (.-running lane) false true)     (if (run-soon! lane) :taken :ended)
    :else                                                           :taken))
