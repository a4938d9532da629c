(ns quorate.impl.locks.java-lock
  "Adapts a distributed lock to java.util.concurrent.locks.Lock."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.node :as node])
  (:import (java.util.concurrent CompletableFuture TimeUnit)
           (java.util.concurrent.locks Lock)
           (java.util.function Function)))

(set! *warn-on-reflection* true)

(defn- deref-uninterruptibly
  "Unlike retrying after an interrupt, this keeps the thread's position in the wait queue."
  [^CompletableFuture acquiring]
  (.join (.exceptionally acquiring (Function/identity)))
  @acquiring)

(defn- acquire
  "Returns a grant, or nil if the lock is not free within `wait-ms` (with `now?`, immediately)."
  [store lock-name wait wait-ms now?]
  (try
    (wait (grant/acquire! store lock-name wait-ms {:now? now?, :blocking? true}))
    (catch clojure.lang.ExceptionInfo e
      (when-not (= :locks/timeout (:error (ex-data e)))
        (throw e)))))

(defn- acquire-now
  "Returns a grant if the lock is free."
  [store lock-name wait]
  (acquire store lock-name wait (node/timeout-of (:quorate.raft/runtime store) nil) true))

(defn- acquire-within
  "Returns a grant if the lock becomes free within `wait-ms`. A short timeout could elapse during the round trip, so in
  that case it first tries without waiting."
  [store lock-name ^long wait-ms]
  (if (< wait-ms (long (node/timeout-of (:quorate.raft/runtime store) nil)))
    (let [began (System/nanoTime)]
      (or (acquire-now store lock-name deref)
          (let [left-ms (- wait-ms (quot (- (System/nanoTime) began) 1000000))]
            (when (pos? left-ms)
              (acquire store lock-name deref left-ms false)))))
    (acquire store lock-name deref wait-ms false)))

(defn- check-interrupt!
  "The Lock contract requires this check on entry, even if the lock is free."
  []
  (when (Thread/interrupted)
    (throw (InterruptedException.))))

(defn- check-held! [rt grant]
  (when-not (grant/held? grant)
    (throw (if (node/closed? rt)
             (node/closed-error rt)
             (errors/error :locks/lost
                           (str "This thread has lost the lock " (pr-str (:name grant))
                                ". Unlock it as often as it was locked, then lock it again.")
                           {:name (:name grant)})))))

(defn java-lock
  "See [[quorate.locks/lock]]."
  ^Lock [store lock-name]
  (let [rt      (:quorate.raft/runtime store)
        lock-id (entries/lock-id lock-name)
        ;; The node maps [thread lock-id] to the grant and hold count. A thread modifies only its own entries.
        holds   (:wait-queues rt)
        me      (fn [] [(Thread/currentThread) lock-id])
        enter   (fn [take]
                  (let [[held n] (get @holds (me) [nil 0])]
                    (some->> held (check-held! rt))
                    (if-let [grant (or held (take))]
                      (do (swap! holds assoc (me) [grant (inc (long n))])
                          true)
                      false)))]
    (reify Lock
      (lock [_]
        (enter #(acquire store lock-name deref-uninterruptibly grant/no-deadline false))
        nil)
      (lockInterruptibly [_]
        (check-interrupt!)
        (enter #(acquire store lock-name deref grant/no-deadline false))
        nil)
      (tryLock [_]
        (enter #(acquire-now store lock-name deref-uninterruptibly)))
      (tryLock [_ time unit]
        (check-interrupt!)
        (enter #(acquire-within store lock-name (max 0 (.toMillis ^TimeUnit unit time)))))
      (unlock [_]
        (let [[grant n] (or (get @holds (me))
                            (throw (IllegalMonitorStateException. (str "This thread does not hold the lock "
                                                                       (pr-str lock-name) "."))))]
          (if (= 1 n)
            (do (swap! holds dissoc (me))
                (grant/release! grant))
            (swap! holds assoc (me) [grant (dec (long n))]))
          nil))
      (newCondition [_]
        (throw (UnsupportedOperationException. "Distributed locks do not support conditions. Watch a key instead."))))))
