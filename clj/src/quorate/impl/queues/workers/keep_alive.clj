(ns quorate.impl.queues.workers.keep-alive
  "Keeps the JVM running for a pool of workers, and drains the pool when the JVM shuts down.

  A store has no shutdown hook, and this one leaves it open: other pools and the program's own hooks may still need it.
  If one of those closes the store meanwhile, that drains the pool in the same way."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.node :as node]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const check-ms "Interval for checking whether the store has ended." 250)
(def ^:private ^:const flush-ns "How long the JVM waits for the cluster to take its jobs back." 5000000000)

(defn- flush!
  "Waits for the last commands, because a job that the process still holds at its exit uses an attempt."
  [rt flushed?]
  (let [start (System/nanoTime)]
    (while (and (not (flushed?))
                (not (realized? (:ended rt)))
                (or (< (- (System/nanoTime) start) flush-ns)
                    (log/warn "The cluster has not confirmed the release of all jobs. Any that are left return when"
                              "this process's session expires.")))
      (interrupts/uninterrupted #(Thread/sleep 5)))))

(defn- await-end! [rt ^CompletableFuture ended]
  ;; A closed store does not wait for a handler that ignores interrupts, and neither does the JVM.
  (while (not (or (.isDone ended) (realized? (:ended rt))))
    (interrupts/uninterrupted #(deref ended check-ms nil)))
  ;; The store is closed by a daemon thread if it has failed.
  (when (node/closed? rt)
    (interrupts/uninterrupted #(deref (:ended rt) (quot flush-ns 1000000) nil))))

(defn- remove-hook! [hook]
  (try
    (.removeShutdownHook (Runtime/getRuntime) hook)
    (catch IllegalStateException e
      (log/debug e "The JVM is already shutting down."))))

(defn start!
  "Keeps the JVM running until the future `ended` completes or the store ends. `(drain!)` stops the pool and gives up
  its jobs in bounded time, and `(flushed?)` tells whether the cluster knows. Throws if the JVM is shutting down."
  [rt pool-name {:keys [ended drain! flushed?]}]
  (let [hook (Thread. ^Runnable (fn [] (drain!) (flush! rt flushed?)) (str "quorate-drain-" pool-name))]
    (.addShutdownHook (Runtime/getRuntime) hook)
    (-> (Thread/ofPlatform)
        (.daemon false)
        (.name (str "quorate-keep-alive-" pool-name))
        (.start (fn []
                  (await-end! rt ended)
                  (flush! rt flushed?)
                  (remove-hook! hook))))))
