(ns quorate.impl.locks.java-lock
  "A lock of the cluster as a java.util.concurrent.locks.Lock."
  (:require [quorate.impl.locks.grant :as grant]
            [quorate.impl.node :as node]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (java.util.concurrent TimeUnit)
           (java.util.concurrent.locks Lock)))

(set! *warn-on-reflection* true)

(def ^:private ^:const for-ever-ms "A year." 31536000000)

(defn- acquire
  "The grant, or nil if the lock is not free within `wait-ms`; with `now?`, if it is not free now."
  [store lock-name wait-ms now?]
  (try
    @(grant/acquire! store lock-name (max 1 (long wait-ms)) {:now? now?})
    (catch clojure.lang.ExceptionInfo e
      (when-not (= :locks/timeout (:error (ex-data e)))
        (throw e)))))

(defn- acquire-now
  "The grant if the lock is free."
  [store lock-name]
  (acquire store lock-name (node/timeout-of (:quorate.raft/runtime store) nil) true))

(defn- acquire-within
  "The grant if the lock is free, or gets free within `wait-ms`. A short time may be over before the cluster has answered, so then it asks first."
  [store lock-name ^long wait-ms]
  (if (< wait-ms (long (node/timeout-of (:quorate.raft/runtime store) nil)))
    (let [began (System/nanoTime)]
      (or (acquire-now store lock-name)
          (let [left-ms (- wait-ms (quot (- (System/nanoTime) began) 1000000))]
            (when (pos? left-ms)
              (acquire store lock-name left-ms false)))))
    (acquire store lock-name wait-ms false)))

(defn- check-interrupt!
  "Lock demands this on entry, also where there is nothing to wait for."
  []
  (when (Thread/interrupted)
    (throw (InterruptedException.))))

(defn java-lock
  "See [[quorate.locks/lock]]."
  ^Lock [store lock-name]
  ;; Each thread that holds the lock, and how often. A thread only changes its own entry.
  (let [held  (java.util.concurrent.ConcurrentHashMap.)
        me    (fn [] (Thread/currentThread))
        enter (fn [take]
                (if-let [[grant n] (.get held (me))]
                  (do (.put held (me) [grant (inc (long n))])
                      true)
                  (if-let [grant (take)]
                    (do (.put held (me) [grant 1])
                        true)
                    false)))]
    (reify Lock
      (lock [_]
        (interrupts/uninterrupted (fn [] (enter (fn [] (acquire store lock-name for-ever-ms false)))))
        nil)
      (lockInterruptibly [_]
        (check-interrupt!)
        (enter (fn [] (acquire store lock-name for-ever-ms false)))
        nil)
      (tryLock [_]
        (interrupts/uninterrupted (fn [] (enter (fn [] (acquire-now store lock-name))))))
      (tryLock [_ time unit]
        (check-interrupt!)
        (enter (fn [] (acquire-within store lock-name (max 0 (.toMillis ^TimeUnit unit time))))))
      (unlock [_]
        (let [[grant n] (or (.get held (me))
                            (throw (IllegalMonitorStateException. (str "This thread does not hold the lock " (pr-str lock-name) "."))))]
          (if (= 1 n)
            (do (.remove held (me))
                (grant/release! grant))
            (.put held (me) [grant (dec (long n))]))
          nil))
      (newCondition [_]
        (throw (UnsupportedOperationException. "A lock of the cluster has no conditions. Watch a key of the store instead."))))))
