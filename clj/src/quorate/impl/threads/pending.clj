(ns quorate.impl.threads.pending
  "The waiters for answers, by ticket, and their limit.

  The engine may answer a ticket before `submit` has returned it. So submitters register under a shared lock. If the
  thread with an answer finds no waiter, it takes the lock exclusively, which waits for all registrations in progress;
  if there is still no waiter, the ticket was answered before. Removing the waiter ensures that it is answered only
  once.

  Tickets of entries are consecutive, so waiters are kept in a ring, at the place of their ticket. If that place is
  still taken by a very old waiter, the new one goes into a map."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.reloadable :refer [definterface-once defprotocol-once deftype-once]])
  (:import (java.util.concurrent ConcurrentHashMap)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong AtomicLongArray AtomicReferenceArray)
           (java.util.concurrent.locks StampedLock)
           (quorate.impl Outbox)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const waiting-max
  "Submissions of one node whose callback has not run yet. The engine's own limit counts until its answer, this one
  until the end of the callback, so that a blocking callback cannot accumulate unlimited answers."
  abi/in-flight-max)

(defprotocol-once Waiter
  "Waits for one answer. Exactly one of these is called, once, on the callbacks thread."
  (done! [_ result] "The result.")
  (failed! [_ ticket code message] "An engine code and its message."))

;; Marks a waiter that is answered on the thread that polls events: it must neither block nor call the user's functions.
(definterface-once Immediate)

;; A place in the ring is null, `claimed` while its ticket is being written, or the waiter.
(def ^:private claimed ::claimed)

(deftype-once Pending [^AtomicReferenceArray ring ^AtomicLongArray tickets ^ConcurrentHashMap others ^StampedLock lock
                  ^AtomicLong waiting ^Outbox outbox ^AtomicBoolean used])

(defn pending
  "An empty set of waiters. `ring-places` is a power of two."
  ([] (pending 8192))
  ([ring-places]
   (Pending. (AtomicReferenceArray. (int ring-places)) (AtomicLongArray. (int ring-places)) (ConcurrentHashMap.)
             (StampedLock.) (AtomicLong.) (Outbox.) (AtomicBoolean.))))

(defn used?
  "True once the application has submitted anything."
  [^Pending p]
  (.get ^AtomicBoolean (.-used p)))

(defn outbox
  "The entries that have no ticket yet."
  ^Outbox [^Pending p]
  (.-outbox p))

(defn waiting
  "The number of accepted submissions whose callback has not run."
  ^long [^Pending p]
  (.get ^AtomicLong (.-waiting p)))

(defn settled!
  "Records that the callbacks of `n` answers have run."
  [^Pending p ^long n]
  (.addAndGet ^AtomicLong (.-waiting p) (- n)))

(defn enter!
  "Counts one more waiter. Throws ex-info `:raft/overloaded` if there are too many."
  [^Pending p]
  (when (> (.incrementAndGet ^AtomicLong (.-waiting p)) waiting-max)
    (settled! p 1)
    (throw (errors/error :raft/overloaded
                         (str "Too many requests in flight: " waiting-max
                              " are waiting for their callbacks. Wait for some to finish, then retry.")
                         {:limit waiting-max}))))

(defmacro sharing
  "Evaluates `body` under the shared lock, see [[shared]]."
  [p & body]
  `(let [^StampedLock lock# (.-lock ~p)
         stamp# (.readLock lock#)]
     (try
       ~@body
       (finally
         (.unlockRead lock# stamp#)))))

(defn shared
  "Calls `f` as a registration, for which [[quiesce!]] waits. Returns its result. `f` must neither block nor register."
  [^Pending p f]
  (sharing p (f)))

(defn partition-of
  "The number of the partition to which the command with `ticket` went; 0 for the node's own group."
  ^long [^long ticket]
  (bit-and (bit-shift-right ticket 48) 0x3fff))

(defn routed?
  "True if the command with `ticket` was not assigned to a single partition when it was submitted."
  [ticket]
  (== 0x7f (partition-of ticket)))

(def ^:private ^:const partition-stride
  "Each partition counts its own tickets; the golden ratio of the ring keeps them apart."
  5063)

(defn- place ^long [^AtomicReferenceArray ring ^long ticket]
  (bit-and (+ ticket (* partition-stride (partition-of ticket))) (dec (.length ring))))

(defn put!
  "Adds `waiter` for the answer to `ticket`; for [[registering]]."
  [^Pending p ^long ticket waiter]
  (when-not (or (.get ^AtomicBoolean (.-used p)) (instance? Immediate waiter))
    (.set ^AtomicBoolean (.-used p) true))
  (let [^AtomicReferenceArray ring (.-ring p)
        at (unchecked-int (place ring ticket))]
    (if (.compareAndSet ring at nil claimed)
      (do (.setOpaque ^AtomicLongArray (.-tickets p) at ticket)
          (.setRelease ring at waiter))
      (.put ^ConcurrentHashMap (.-others p) ticket waiter))))

(defmacro registering
  "Evaluates `submit`, an expression that returns a ticket, and adds `waiter` for its answer. Returns the ticket. If
  `submit` throws, or there are too many waiters (ex-info `:raft/overloaded`), nothing is registered. A macro for speed,
  because it runs for each entry."
  [p submit waiter]
  `(let [^Pending p# ~p]
     (.end ^Outbox (.-outbox p#))
     (enter! p#)
     (try
       (sharing p#
         (let [ticket# (long ~submit)]
           (put! p# ticket# ~waiter)
           ticket#))
       (catch Throwable t#
         (settled! p# 1)
         (throw t#)))))

(defn register!
  "[[registering]] with `submit` as a function."
  [p submit waiter]
  (registering p (submit) waiter))

(defn register-all!
  "Calls `submit`, which returns the first of consecutive tickets, and adds `waiters` for their answers. They count as
  waiting even if it throws, and even beyond the limit: their entries were accepted before."
  [^Pending p submit ^objects waiters]
  (.addAndGet ^AtomicLong (.-waiting p) (alength waiters))
  (sharing p
    (let [ticket (long (submit))]
      (dotimes [i (alength waiters)]
        (put! p (+ ticket i) (aget waiters i))))))

(defn quiesce!
  "Waits until all registrations in progress have ended."
  [^Pending p]
  (let [^StampedLock lock (.-lock p)]
    (.unlockWrite lock (.writeLock lock))))

(defn- in-ring!
  "Removes the waiter for `ticket` from the ring; nil if it is not there. The ticket of a place is written before its
  waiter, so if the waiter is the same before and after reading the ticket, the ticket is the waiter's."
  [^Pending p ^long ticket]
  (let [^AtomicReferenceArray ring (.-ring p)
        at     (unchecked-int (place ring ticket))
        waiter (.getAcquire ring at)]
    (when (and (some? waiter)
               (not (identical? claimed waiter))
               (= ticket (.getOpaque ^AtomicLongArray (.-tickets p) at))
               (.compareAndSet ring at waiter nil))
      waiter)))

(defn take!
  "Removes and returns the waiter for `ticket`; nil if the ticket was answered before. The caller must answer the waiter
  and then call [[settled!]]."
  [^Pending p ^long ticket]
  (or (in-ring! p ticket)
      (.remove ^ConcurrentHashMap (.-others p) ticket)
      (do (quiesce! p)
          (or (in-ring! p ticket)
              (.remove ^ConcurrentHashMap (.-others p) ticket)))))

(defn take-all!
  "Removes and returns all waiters, as `[ticket waiter]` in the order of their tickets. For close, when no submissions
  are accepted any more."
  [^Pending p]
  (quiesce! p)
  (let [^AtomicReferenceArray ring (.-ring p)
        tickets (into (vec (.keySet ^ConcurrentHashMap (.-others p)))
                      (keep (fn [at] (when (.get ring (int at)) (.get ^AtomicLongArray (.-tickets p) (int at)))))
                      (range (.length ring)))]
    (->> (sort tickets)
         (keep (fn [ticket]
                 (when-let [waiter (take! p (long ticket))]
                   [ticket waiter])))
         vec)))
