(ns quorate.impl.data.observer
  "An ordered backlog of states for one watch, feed or waiting thread, bounded in count and in bytes. The publisher
  never blocks: once the backlog is full, changes are coalesced."
  (:require [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.backlogs :as backlogs])
  (:import (java.util.concurrent LinkedBlockingDeque TimeUnit)
           (java.util.concurrent.atomic AtomicLong AtomicReference)
           (quorate.impl.threads.backlogs Backlog)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const waiting-max "Maximum number of states in a backlog." 1024)

;; States share structure, so a backlog retains what was written from its first state to its last but one: the last is
;; current anyway. `written` is the running total up to this state, and `before` that of the state ahead of it.
(deftype-once Waiting [state ^long revision ^long written ^long before])

(defn- skip!
  "Call this before removing `state`, so that a consumer that misses it knows."
  [^AtomicLong skipped ^Waiting state]
  (let [known (.get skipped)]
    (when-not (or (<= known (.-revision state)) (.compareAndSet skipped known (.-revision state)))
      (recur skipped state))))

(defn- retained-from ^long [^LinkedBlockingDeque states ^Waiting oldest]
  (let [^Waiting newest (when oldest (.peekLast states))]
    (if newest (Math/max 0 (- (.-before newest) (.-written oldest))) 0)))

(deftype-once Observer [^LinkedBlockingDeque states ^AtomicReference seen ^AtomicLong skipped arrived source bytes-max]
  Backlog
  (origin [_] source)
  (retained [_] (retained-from states (.peekFirst states)))
  (trim [_ bytes]
    (let [oldest (.peekFirst states)]
      (when (< bytes (retained-from states oldest))
        (skip! skipped oldest)
        ;; The consumer may have taken it meanwhile.
        (.removeFirstOccurrence states oldest)
        (recur bytes)))))

(defn observer
  "An observer of `source`, any object, starting at `state`. `(arrived observer)` runs on the publishing thread after
  each new state and must not block."
  [rt source state arrived]
  (Observer. (LinkedBlockingDeque.) (AtomicReference. state) (AtomicLong. Long/MAX_VALUE) arrived source
             (volatile! (backlogs/fixed-bound rt))))

(defn for-feed!
  "Takes `o`, an observer on the node `rt`, out of the budget that listeners share."
  [^Observer o rt]
  (vreset! (.-bytes-max o) (backlogs/generous-bound rt)))

(defn seen
  "The last state the observer consumed."
  [^Observer o]
  (.get ^AtomicReference (.-seen o)))

(defn skipped-before?
  "True if a state from before `revision` was coalesced."
  [^Observer o ^long revision]
  (< (.get ^AtomicLong (.-skipped o)) revision))

(defn offer!
  "Enqueues `state`, replacing the newest one if there are too many. `written` is a running total of the bytes of all
  changes up to it. Single producer only."
  [^Observer o state ^long revision ^long written]
  (let [^LinkedBlockingDeque states (.-states o)
        ^Waiting newest             (.peekLast states)
        full?                       (and newest (<= waiting-max (.size states)))
        before                      (long (cond full? (.-before newest), newest (.-written newest), :else 0))]
    (when full?
      (skip! (.-skipped o) newest)
      (.pollLast states))
    (.offerLast states (Waiting. state revision written before))
    (when (and newest (not full?))
      (backlogs/grew! o (- written before) @(.-bytes-max o)))
    ((.-arrived o) o)))

(defn take!
  "The next pair of states, `[old new]`, or nil after `wait-ms`. Single consumer only."
  [^Observer o ^long wait-ms]
  (when-let [^Waiting next (.pollFirst ^LinkedBlockingDeque (.-states o) wait-ms TimeUnit/MILLISECONDS)]
    [(.getAndSet ^AtomicReference (.-seen o) (.-state next)) (.-state next)]))

(defn forget!
  "Discards the backlog."
  [^Observer o]
  (.clear ^LinkedBlockingDeque (.-states o)))
