(ns quorate.impl.node.partitions
  "A node's copy of the engine's routing table. Partition 0 is the root group, which holds all keys of an unpartitioned
  store.

  Splits change the table at any time. A key only ever moves to a new partition, where its revisions keep increasing.")

(set! *warn-on-reflection* true)

(defn table
  "A sorted map from each range's first key, in hex, to its partition, given the engine's `pairs`; nil if undivided."
  [pairs]
  (when (some (comp pos? second) pairs)
    (into (sorted-map) pairs)))

(defn routes
  "The current [[table]], which stays `identical?` until the next split."
  [rt]
  @(:routes rt))

(defn- newest ^long [routes]
  (long (reduce max 0 (vals routes))))

(defn reroute!
  "Adopts the engine's `pairs` unless they are outdated."
  [rt pairs]
  (let [new (table pairs)]
    (when (< (newest (routes rt)) (newest new))
      (reset! (:routes rt) new))))

(defn replace!
  "Adopts the `pairs` of a restored cluster, which may lack splits."
  [rt pairs]
  (reset! (:routes rt) (table pairs)))

(defn on-split!
  "Calls `f` on the events thread after each change of the table. Replaces an earlier function with the key `k`."
  [rt k f]
  (add-watch (:routes rt) k (fn [_ _ _ _] (f))))

(defn partitioned?
  "True if the store is partitioned."
  [rt]
  (some? (routes rt)))

(defn highest
  "The number of the newest partition."
  [rt]
  (newest (routes rt)))
