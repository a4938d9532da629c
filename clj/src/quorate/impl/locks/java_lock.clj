(ns quorate.impl.locks.java-lock
  "Adapts a distributed lock to java.util.concurrent.locks.Lock."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.locks.entries :as entries]
            [quorate.impl.locks.grant :as grant]
            [quorate.impl.locks.inspection :as inspection]
            [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.reloadable :refer [defrecord-once deftype-once]]
            [quorate.impl.threads.interrupts :as interrupts]
            [quorate.impl.threads.scopes :as scopes])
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
  "Returns a grant, or nil if the lock is not free within `wait-ms`. See [[grant/acquire!]] for `opts`."
  [store lock-name wait wait-ms opts]
  (try
    (wait (grant/acquire! store lock-name wait-ms (assoc opts :blocking? true, :owner (Thread/currentThread))))
    (catch clojure.lang.ExceptionInfo e
      (when-not (= :locks/timeout (:error (ex-data e)))
        (throw e)))))

(defn- acquire-now
  "Returns a grant if the lock is free. In an outage, gives up after `outage-ms`."
  [store lock-name wait outage-ms]
  (acquire store lock-name wait (node/timeout-of (:quorate.raft/runtime store) nil) {:now? true, :outage-ms outage-ms}))

(defn- acquire-within
  "Returns a grant if the lock becomes free within `wait-ms`. A short timeout could elapse during the round trip, so in
  that case it first tries without waiting."
  [store lock-name ^long wait-ms]
  (if (< wait-ms (long (node/timeout-of (:quorate.raft/runtime store) nil)))
    (let [began (System/nanoTime)]
      (or (acquire-now store lock-name deref wait-ms)
          (let [left-ms (- wait-ms (quot (- (System/nanoTime) began) 1000000))]
            (when (pos? left-ms)
              (acquire store lock-name deref left-ms nil)))))
    (acquire store lock-name deref wait-ms nil)))

(defn- check-interrupt!
  "The Lock contract requires this check on entry, even if the lock is free."
  []
  (when (Thread/interrupted)
    (throw (InterruptedException.))))

(defn- lost-error [rt grant]
  (if (node/closed? rt)
    (node/closed-error rt)
    (errors/error :locks/lost
                  (str "This thread has lost the lock " (pr-str (:name grant))
                       ", so another may have held it meanwhile. Unlock it as often as it was locked, then lock it"
                       " again.")
                  {:name (:name grant), :token (:token grant)})))

(defn- check-held! [rt grant]
  (when-not (grant/held? grant)
    (throw (lost-error rt grant))))

;; A thread modifies only its own entries of [[holds]].
(defrecord-once Inside [rt lock-name lock-id])

(defstate holds
  "An atom of a map from `[thread lock-id]` to the grant, the hold count, and the scope of the thread's writes."
  [_]
  (atom {}))

(defn- hold
  "The current thread's `[grant count scope]`, or nil."
  [{:keys [rt lock-id]}]
  (get @(holds rt) [(Thread/currentThread) lock-id]))

(defn- own-hold [inside]
  (or (hold inside)
      (throw (IllegalMonitorStateException. (str "This thread does not hold the lock " (pr-str (:lock-name inside))
                                                 ".")))))

(defn- set-hold! [{:keys [rt lock-id]} grant ^long n scope]
  (let [k [(Thread/currentThread) lock-id]]
    (if (pos? n)
      (swap! (holds rt) assoc k [grant n scope])
      (swap! (holds rt) dissoc k))))

(defn- enter! [{:keys [rt] :as inside} take]
  (let [[held n scope] (or (hold inside) [nil 0])]
    (some->> held (check-held! rt))
    (if-let [grant (or held (take))]
      (do (set-hold! inside grant (inc (long n)) (or scope (grant/fence-thread! grant)))
          true)
      false)))

(defn- leave! [{:keys [rt] :as inside}]
  (let [[grant n scope] (own-hold inside)]
    (if (= 1 n)
      ;; The release must not overtake a write, which its fence would then refuse.
      (let [failure (scopes/end! scope)]
        (set-hold! inside grant 0 nil)
        (when-not (grant/release-and-wait! grant)
          (throw (lost-error rt grant)))
        (some-> failure throw))
      (do (set-hold! inside grant (dec (long n)) scope)
          (check-held! rt grant)))))

(deftype-once ThreadLock [store lock-name inside]
  Lock
  (lock [_]
    (enter! inside #(acquire store lock-name deref-uninterruptibly grant/no-deadline nil)))
  (lockInterruptibly [_]
    (check-interrupt!)
    (enter! inside #(acquire store lock-name deref grant/no-deadline nil)))
  (tryLock [_]
    (enter! inside #(acquire-now store lock-name deref-uninterruptibly 0)))
  (tryLock [_ time unit]
    (check-interrupt!)
    (enter! inside #(acquire-within store lock-name (max 0 (.toMillis ^TimeUnit unit time)))))
  (unlock [_]
    (leave! inside))
  (newCondition [_]
    (throw (UnsupportedOperationException. "Distributed locks do not support conditions. Watch a key instead."))))

(defn java-lock
  "See [[quorate.locks/lock]]."
  ^Lock [store lock-name]
  (ThreadLock. store lock-name (->Inside (:quorate.raft/runtime store) lock-name (entries/lock-id lock-name))))

(defn lock? [x]
  (instance? ThreadLock x))

(defn- inside-of [lock]
  (if (lock? lock)
    (.-inside ^ThreadLock lock)
    (throw (errors/error :raft/invalid (str "Expected a result of quorate.locks/lock, not "
                                            (pr-str (class lock)) ".")))))

(defn current-grant
  "See [[quorate.locks/current-grant]]."
  [lock]
  (let [inside (inside-of lock)]
    (doto (first (own-hold inside))
      (->> (check-held! (:rt inside))))))

(defn hold-count
  "See [[quorate.locks/hold-count]]."
  [lock]
  (second (or (hold (inside-of lock)) [nil 0])))

(defn held?
  "See [[quorate.locks/held?]]."
  [lock]
  (boolean (some-> (hold (inside-of lock)) first grant/held?)))

(defn locked?
  "Java's `isLocked`. Like `lock` and `unlock`, it works on an interrupted thread."
  [store lock-name]
  (interrupts/uninterrupted #(inspection/locked? (:quorate.raft/runtime store) lock-name nil)))

(defn token
  "The fencing token of the current thread's grant, even if that is lost."
  [lock]
  (:token (first (own-hold (inside-of lock)))))
