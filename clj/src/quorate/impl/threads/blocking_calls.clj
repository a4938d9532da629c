(ns quorate.impl.threads.blocking-calls
  "Runs a front end's blocking calls on a bounded number of a node's threads."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util Queue)
           (java.util.concurrent CompletableFuture LinkedBlockingQueue Semaphore)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const threads-max 64)
(def ^:const waiting-max 16384)

(defstate ^:private registry
  "The permits for `:threads`, and the calls that are `:waiting` for one."
  [_]
  {:threads (Semaphore. threads-max), :waiting (LinkedBlockingQueue. (int waiting-max))})

(defn- overloaded []
  (errors/error :raft/overloaded "Too many requests for queues and logs are waiting. Nothing was done; retry later."))

(defn- drain!
  "Runs the waiting calls, or fails them with `failure`. The caller has acquired a permit."
  [{:keys [^Semaphore threads ^Queue waiting] :as calls} failure]
  (if-let [call (.poll waiting)]
    (do (call failure)
        (recur calls failure))
    (do (.release threads)
        (when (and (not (.isEmpty waiting)) (.tryAcquire threads))
          (recur calls failure)))))

(defn submit!
  "A future of `(f)`. Fails with ex-info `:raft/overloaded` if too many calls wait, or its turn comes after `wait-ms`."
  ^CompletableFuture [{:keys [pool] :as rt} wait-ms f]
  (let [{:keys [^Semaphore threads ^Queue waiting] :as calls} (registry rt)
        result (CompletableFuture.)
        start  (System/nanoTime)
        call   (fn [failure]
                 (try
                   (cond
                     failure                                                       (throw failure)
                     (< (long wait-ms) (quot (- (System/nanoTime) start) 1000000)) (throw (overloaded))
                     :else                                                         (.complete result (f)))
                   (catch Throwable t
                     (.completeExceptionally result t))))]
    (cond
      (not (.offer waiting call))
      (call (overloaded))

      (and (.tryAcquire threads) (not= :taken (task-queues/offer! (task-queues/lane pool) #(drain! calls nil))))
      (drain! calls (errors/error :raft/shutdown "This node is closed; use another server.")))
    result))
