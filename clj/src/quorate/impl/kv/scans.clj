(ns quorate.impl.kv.scans
  "The unfinished scans of a node. The engine retains overwritten values for each, so abandoned ones must be ended.

  A reduction always ends its scan. A seq or iterator may not: such a *lazy* scan ends once it is unreachable, or to
  make room for another."
  (:require [quorate.impl.node :as node]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.threads.background :as background])
  (:import (java.lang.ref WeakReference)
           (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const lazy-max "Unfinished lazy scans per node." 32)

(def ^:private ^:const sweep-ms 1000)

(defstate ^:private registry
  "An atom of the `:open` scans by number, the `:last` number, and whether a timer is `:sweeping?`."
  [_]
  (atom {}))

(defn scan
  "A new scan. `source` has its `:prefix`, and `(end! walk)`, which releases the engine's cursor."
  [rt source]
  {:number  (:last (swap! (registry rt) update :last (fnil inc 0)))
   :source  source
   :read    (AtomicLong.)
   :used-ns (AtomicLong. (System/nanoTime))
   :ended   (atom nil)})

(defn used!
  "Records that one more entry of `scan` was consumed."
  [scan]
  (.incrementAndGet ^AtomicLong (:read scan))
  (.lazySet ^AtomicLong (:used-ns scan) (System/nanoTime)))

(defn- open-scans [rt]
  (vals (:open @(registry rt))))

(defn forget!
  "Unregisters and returns scan `number`; nil if it is not open."
  [rt number]
  (get-in (swap-vals! (registry rt) update :open dissoc number) [0 :open number]))

(defn end!
  "Ends scan `number` and sets its `:ended` to `reason`. Returns false if it is not open."
  [rt number reason]
  (if-let [{:keys [source walk ended]} (forget! rt number)]
    (do (reset! ended reason)
        ((:end! source) walk)
        true)
    false))

(defn end-all!
  "Ends the scans of `source`."
  [rt source]
  (doseq [scan (open-scans rt)
          :when (identical? source (:source scan))]
    (end! rt (:number scan) :closed)))

(defn- lazy-scans!
  "Ends the unreachable lazy scans and returns the other lazy ones."
  [rt]
  (doseq [{:keys [number ^WeakReference cursor]} (open-scans rt)
          :when (and cursor (.refersTo cursor nil))]
    (end! rt number :closed))
  (filter :cursor (open-scans rt)))

(defn- sweep! [rt]
  (when-not (node/closed? rt)
    (lazy-scans! rt)
    (when (:sweeping? (swap! (registry rt) #(assoc % :sweeping? (boolean (some :cursor (vals (:open %)))))))
      (background/later! rt sweep-ms #(sweep! rt)))))

(defn- idle-ns ^long [scan]
  (- (System/nanoTime) (long (:used-ns scan))))

(defn- staleness
  "Idle time per consumed entry. By idle time alone, a burst of `(first entries)` would evict a long, slow loop."
  [scan]
  (quot (idle-ns scan) (inc (long (:read scan)))))

(defn register!
  "Registers `scan` with the engine's cursor `walk`. `cursor` is the iterator of a lazy scan, else nil."
  [rt scan walk cursor]
  (let [scan (assoc scan :walk walk, :cursor (some-> cursor (WeakReference.)))]
    (.set ^AtomicLong (:used-ns scan) (System/nanoTime))
    (locking (registry rt)
      (when cursor
        (let [others (lazy-scans! rt)]
          (when (<= lazy-max (count others))
            (end! rt (:number (apply max-key staleness others)) :evicted))))
      (swap! (registry rt) assoc-in [:open (:number scan)] scan))
    (when (and cursor (not (:sweeping? (first (swap-vals! (registry rt) assoc :sweeping? true)))))
      (background/later! rt sweep-ms #(sweep! rt)))))

(defn listed
  "See `quorate.kv/scans`."
  [rt]
  (mapv (fn [{:keys [number source] :as scan}]
          {:scan number, :prefix (:prefix source), :read (long (:read scan)), :idle-ms (quot (idle-ns scan) 1000000)})
        (when-not (node/closed? rt)
          (sort-by :number (open-scans rt)))))
