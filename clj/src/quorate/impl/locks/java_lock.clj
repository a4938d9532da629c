(ns quorate.impl.locks.java-lock
  "Adapts a distributed lock to java.util.concurrent.locks.Lock."
  (:require [quorate.impl.locks.grant :as grant]
            [quorate.impl.node :as node]
            [quorate.impl.threads.interrupts :as interrupts])
  (:import (java.util.concurrent TimeUnit)
           (java.util.concurrent.locks Lock)))

(set! *warn-on-reflection* true)

(def ^:private ^:const forever-ms "A year." 31536000000)

(defn- acquire
  "Returns a grant, or nil if the lock is not free within `wait-ms` (with `now?`, immediately)."
  [store lock-name wait-ms now?]
  (try
    @(grant/acquire! store lock-name (max 1 (long wait-ms)) {:now? now?})
    (catch clojure.lang.ExceptionInfo e
      (when-not (= :locks/timeout (:error (ex-data e)))
        (throw e)))))

(defn- acquire-now
  "Returns a grant if the lock is free."
  [store lock-name]
  (acquire store lock-name (node/timeout-of (:quorate.raft/runtime store) nil) true))

(defn- acquire-within
  "Returns a grant if the lock becomes free within `wait-ms`. A short timeout could elapse during the round trip, so in
  that case it first tries without waiting."
  [store lock-name ^long wait-ms]
  (if (< wait-ms (long (node/timeout-of (:quorate.raft/runtime store) nil)))
    (let [began (System/nanoTime)]
      (or (acquire-now store lock-name)
          (let [left-ms (- wait-ms (quot (- (System/nanoTime) began) 1000000))]
            (when (pos? left-ms)
              (acquire store lock-name left-ms false)))))
    (acquire store lock-name wait-ms false)))

(defn- check-interrupt!
  "The Lock contract requires this check on entry, even if the lock is free."
  []
  (when (Thread/interrupted)
    (throw (InterruptedException.))))

(defn java-lock
  "See [[quorate.locks/lock]]."
  ^Lock [store lock-name]
  ;; Maps each holding thread to its grant and hold count. A thread modifies only its own entry.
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
        (interrupts/uninterrupted (fn [] (enter (fn [] (acquire store lock-name forever-ms false)))))
        nil)
      (lockInterruptibly [_]
        (check-interrupt!)
        (enter (fn [] (acquire store lock-name forever-ms false)))
        nil)
      (tryLock [_]
        (interrupts/uninterrupted (fn [] (enter (fn [] (acquire-now store lock-name))))))
      (tryLock [_ time unit]
        (check-interrupt!)
        (enter (fn [] (acquire-within store lock-name (max 0 (.toMillis ^TimeUnit unit time))))))
      (unlock [_]
        (let [[grant n] (or (.get held (me))
                            (throw (IllegalMonitorStateException. (str "This thread does not hold the lock "
                                                                       (pr-str lock-name) "."))))]
          (if (= 1 n)
            (do (.remove held (me))
                (grant/release! grant))
            (.put held (me) [grant (dec (long n))]))
          nil))
      (newCondition [_]
        (throw (UnsupportedOperationException. "Distributed locks do not support conditions. Watch a key instead."))))))
