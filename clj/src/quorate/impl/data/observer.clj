(ns quorate.impl.data.observer
  "An ordered backlog of states for one watch, feed or waiting thread, bounded in count and in bytes. The publisher
  never blocks: once the backlog is full, changes are coalesced."
  (:require [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent LinkedBlockingDeque TimeUnit)
           (java.util.concurrent.atomic AtomicLong AtomicReference)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const waiting-max "Maximum number of states in a backlog." 1024)

(def ^:const bytes-max "Maximum bytes written between the oldest and the newest state of a backlog." (* 32 1024 1024))

;; States share structure, so what a backlog retains is what was written from its first state to its last.
(deftype-once Waiting [state ^long revision ^long written])

(deftype-once Observer [^LinkedBlockingDeque states ^AtomicReference seen ^AtomicLong skipped arrived])

(defn observer
  "An observer starting at `state`. `(arrived observer)` runs on the publishing thread after each new state and must
  not block."
  [state arrived]
  (Observer. (LinkedBlockingDeque.) (AtomicReference. state) (AtomicLong. Long/MAX_VALUE) arrived))

(defn seen
  "The last state the observer consumed."
  [^Observer o]
  (.get ^AtomicReference (.-seen o)))

(defn skipped-before?
  "True if a state from before `revision` was coalesced."
  [^Observer o ^long revision]
  (< (.get ^AtomicLong (.-skipped o)) revision))

(defn- full? [^LinkedBlockingDeque states ^Waiting newest]
  (when-let [^Waiting oldest (.peekFirst states)]
    (or (<= waiting-max (.size states))
        (<= bytes-max (- (.-written newest) (.-written oldest))))))

(defn offer!
  "Enqueues `state`, replacing the newest one if the backlog is full. `written` is a running total of the bytes of all
  changes up to it. Single producer only."
  [^Observer o state ^long revision ^long written]
  (let [^LinkedBlockingDeque states (.-states o)
        ^AtomicLong skipped         (.-skipped o)
        ^Waiting newest             (.peekLast states)]
    (when (and newest (full? states newest))
      ;; First, so that a consumer that misses the state knows it.
      (.set skipped (Math/min (.get skipped) (.-revision newest)))
      (.pollLast states))
    (.offerLast states (Waiting. state revision written))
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
