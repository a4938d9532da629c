(ns quorate.impl.data.watches
  "Calls user watches for each change, in order. Each watch has its own lane, so a slow one does not delay others."
  (:require [quorate.impl.data.cache :as cache]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.observer :as observer]
            [quorate.impl.data.view :as view]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [deftype-once]]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (quorate.impl.data.cache Cache State)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const pause-ms "Delay before offering a task to a full lane again." 5)

(def ^:private ^:const poll-ms "How often a waiting thread checks whether the store has been closed." 100)

(deftype-once Watch [pin lane])

(defn- call! [rt lane where k o f]
  (when-let [[old new] (observer/take! o 0)]
    (report/reported [rt where (when (some? k) {:key k})]
      (f (view/replaced-value (.-value ^State old)) (cache/value new)))
    ;; A change has no task of its own if the heap was full when it arrived.
    (when (task-queues/empty-lane? lane)
      (Thread/interrupted)
      (recur rt lane where k o f))))

(defn start!
  "Starts and returns a watch that calls `(f old new)` for each change to the handle `h`. Exceptions are reported
  to `:error-fn` with `where` and the key `k`."
  [^Cache cache h where k f timeout-ms]
  (let [rt   (.-rt cache)
        lane (task-queues/lane (:pool rt))]
    ;; A full lane already has a task for every queued change.
    (Watch. (handle/pin! h h (fn [o] (task-queues/offer! lane (fn [] (call! rt lane where k o f)))) timeout-ms)
            lane)))

(defn stop!
  "Stops the watch `w` without interrupting a call in progress."
  [^Watch w]
  (handle/unpin! (.-pin w)))

(defn await!
  "Waits until `w` has processed every change currently in the cache."
  [^Cache cache ^Watch w]
  (when (task-queues/mine? (:pool (.-rt cache)))
    (throw (IllegalStateException.
            "d/await cannot be called in a watch, because it would deadlock; call it on another thread.")))
  (let [seen   (promise)
        closed #(node/closed-error (.-rt cache))]
    (loop []
      (case (task-queues/offer! (.-lane w) (fn [] (deliver seen true)))
        :taken (while (not (deref seen poll-ms false))
                 (when (node/closed? (.-rt cache))
                   (throw (closed))))
        :full  (do (Thread/sleep (long pause-ms))
                   (recur))
        :ended (throw (closed))))))
