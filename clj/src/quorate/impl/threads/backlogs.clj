(ns quorate.impl.threads.backlogs
  "One memory budget for all that waits for slow listeners in this process. Beyond it, the largest are trimmed."
  (:require [quorate.impl.reloadable :refer [definterface-once]])
  (:import (java.util Map WeakHashMap)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; `retained` is the bytes that it could give up, and `trim` gives up all but `bytes` of them; any thread calls them,
;; and they must not block. Backlogs with the same `origin` hold the same objects, which count once.
(definterface-once Backlog
  (origin [])
  (^long retained [])
  (trim [^long bytes]))

(def budget
  "In bytes. Decoded values take more room than the encoded ones that are counted, so it is only a part of the heap."
  (max (* 64 1024 1024) (quot (.maxMemory (Runtime/getRuntime)) 5)))

(def last-resort
  "In bytes. Feeds, monitors and watches of keys promise their own limits, which hold until the heap is about to run
  out."
  (* 3 (quot (.maxMemory (Runtime/getRuntime)) 4)))

(def ^:private ^:const small-bytes "Smaller backlogs are not counted, so listeners that keep up take no lock." 16384)
(def ^:private ^:const reviews-per-budget "Limits by how much the backlogs can exceed the budget." 32)

(defonce ^:private ^Map lagging (WeakHashMap.))
(defonce ^:private ^AtomicLong growth (AtomicLong.))

(defn- fair-share
  "The most that each of `sizes` may keep so that all fit into `room`; nil if they do already."
  [sizes ^long room]
  (loop [[size :as sizes] (sort sizes), room room, n (count sizes)]
    (when size
      (if (<= (long size) (quot room n))
        (recur (rest sizes) (- room (long size)) (dec n))
        (quot room n)))))

(defn- review! []
  (let [all   (into [] (.keySet lagging))
        size  (fn [^Backlog backlog] (.retained backlog))
        sizes (for [[_ same] (group-by #(.origin ^Backlog %) all)] (reduce max (map size same)))
        share (fair-share sizes (long budget))]
    (doseq [^Backlog backlog all]
      (cond (< (.retained backlog) small-bytes) (.remove lagging backlog)
            share                               (.trim backlog (long share))))))

(defn grew!
  "Call this after adding `bytes` to `backlog`, without holding its lock. `fixed` is a bound of its own, which replaces
  the budget, or nil."
  [^Backlog backlog ^long bytes fixed]
  (cond
    fixed
    (.trim backlog (long fixed))

    (<= small-bytes (.retained backlog))
    (locking lagging
      (.put lagging backlog true)
      (when (< (quot (long budget) reviews-per-budget) (.addAndGet growth bytes))
        (.set growth 0)
        (review!)))))

(defn fixed-bound
  "The `fixed` of [[grew!]] for the node `rt`."
  [rt]
  (:listener-backlog-bytes (:config rt)))

(defn generous-bound
  "The `fixed` of [[grew!]] for a feed, a monitor or a watch of keys of the node `rt`."
  [rt]
  (or (fixed-bound rt) last-resort))
