(ns quorate.impl.data.observer
  "A bounded, ordered backlog of states for one watch, feed or waiting thread. The publisher never blocks: once the
  backlog is full, changes are coalesced."
  (:require [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent LinkedBlockingDeque TimeUnit)
           (java.util.concurrent.atomic AtomicReference)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const waiting-max "Capacity of an observer's backlog." 1024)

(deftype-once Observer [^LinkedBlockingDeque states ^AtomicReference seen arrived])

(defn observer
  "An observer starting at `state`. `(arrived observer)` runs on the publishing thread after each new state and must
  not block."
  [state arrived]
  (Observer. (LinkedBlockingDeque. (int waiting-max)) (AtomicReference. state) arrived))

(defn seen
  "The last state the observer consumed."
  [^Observer o]
  (.get ^AtomicReference (.-seen o)))

(defn offer!
  "Enqueues `state`, replacing the newest one if the backlog is full. Single producer only."
  [^Observer o state]
  (let [^LinkedBlockingDeque states (.-states o)]
    (when-not (.offerLast states state)
      (.pollLast states)
      (.offerLast states state))
    ((.-arrived o) o)))

(defn take!
  "The next pair of states, `[old new]`, or nil after `wait-ms`. Single consumer only."
  [^Observer o ^long wait-ms]
  (when-let [state (.pollFirst ^LinkedBlockingDeque (.-states o) wait-ms TimeUnit/MILLISECONDS)]
    [(.getAndSet ^AtomicReference (.-seen o) state) state]))

(defn forget!
  "Discards the backlog."
  [^Observer o]
  (.clear ^LinkedBlockingDeque (.-states o)))
