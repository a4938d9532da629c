(ns quorate.impl.data.observer
  "Whoever wants to see each change of a structure in order: a watch, a feed, someone who waits. The thread that publishes a change never
  waits for them: an observer that is far behind gets several changes as one, from the value that it saw last."
  (:require [quorate.impl.reloadable :refer [deftype-once]])
  (:import (java.util.concurrent LinkedBlockingDeque TimeUnit)
           (java.util.concurrent.atomic AtomicReference)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const waiting-max "States that wait for one observer." 1024)

(deftype-once Observer [^LinkedBlockingDeque states ^AtomicReference seen arrived])

(defn observer
  "An observer that has seen `state`. `(arrived observer)` is called after each new state, on the publishing thread; it must not block."
  [state arrived]
  (Observer. (LinkedBlockingDeque. (int waiting-max)) (AtomicReference. state) arrived))

(defn seen
  "The state that the observer saw last."
  [^Observer o]
  (.get ^AtomicReference (.-seen o)))

(defn offer!
  "Queues `state`; in place of the newest waiting one if there is no room. Only one thread at a time may call this."
  [^Observer o state]
  (let [^LinkedBlockingDeque states (.-states o)]
    (when-not (.offerLast states state)
      (.pollLast states)
      (.offerLast states state))
    ((.-arrived o) o)))

(defn take!
  "The next change, `[old new]`, two states; nil if there is none within `wait-ms`. Only one thread at a time may call this."
  [^Observer o ^long wait-ms]
  (when-let [state (.pollFirst ^LinkedBlockingDeque (.-states o) wait-ms TimeUnit/MILLISECONDS)]
    [(.getAndSet ^AtomicReference (.-seen o) state) state]))

(defn forget!
  "Drops the changes that wait."
  [^Observer o]
  (.clear ^LinkedBlockingDeque (.-states o)))
