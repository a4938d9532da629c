(ns quorate.impl.data.watches
  "Calls functions of the user with each change of a structure, in order. Each has a lane of its own, so that a slow one holds up only itself."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (quorate.impl.data.cache Picture)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const pause-ms "Between two looks whether a full lane has room." 5)

(deftype-once Watch [observer lane])

(defn- call! [rt where k o f]
  (when-let [[old new] (observer/take! o 0)]
    (report/reported [rt where (when (some? k) {:key k})]
      (f (cache/value old) (cache/value new)))))

(defn start!
  "Calls `(f old new)` for each change of `source` from now on. Exceptions go to the node's `:error-fn`, with `where` and the key `k`. Returns a
  watch."
  [^Picture p source where k f]
  (let [rt   (.-rt p)
        lane (task-queues/lane (:pool rt))]
    ;; A full lane has a task for each change that waits.
    (Watch. (cache/observe! p source (fn [o] (task-queues/offer! lane (fn [] (call! rt where k o f)))))
            lane)))

(defn stop!
  "Ends the watch `w`; a call in progress is not interrupted."
  [p source ^Watch w]
  (cache/ignore! p source (.-observer w)))

(defn await!
  "Waits until `w` has seen all changes that are in the picture now."
  [^Picture p ^Watch w]
  (when (task-queues/mine? (:pool (.-rt p)))
    (throw (IllegalStateException. "d/await cannot be called in a watch, for which it would wait; call it on another thread.")))
  (let [seen (promise)]
    (loop []
      (case (task-queues/offer! (.-lane w) (fn [] (deliver seen true)))
        :taken @seen
        :full  (do (Thread/sleep (long pause-ms))
                   (recur))
        :ended (throw (errors/error :raft/shutdown "The store was closed."))))))
