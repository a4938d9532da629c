(ns quorate.impl.kv.ranges
  "Finds the partitions of keys and key ranges, for operations that span several requests; the engine routes single
  requests itself."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.node.partitions :as partitions]))

(set! *warn-on-reflection* true)

(defn owner
  "The partition that contains the encoded key `k`."
  [rt k]
  (if-let [routes (partitions/routes rt)]
    (val (first (rsubseq routes <= (split-keys/hex k))))
    0))

(defn split-range
  "Splits the encoded key range `[from to]` at partition boundaries. Returns one or more ranges in order."
  [rt [from to]]
  (let [cuts (when-let [routes (partitions/routes rt)]
               (map (comp split-keys/stored key) (subseq routes > (split-keys/hex from) < (split-keys/hex to))))]
    (mapv vector (cons from cuts) (concat cuts [to]))))

(defn first-keys
  "A map from each partition that overlaps the encoded `key-range` to a key in both."
  [rt key-range]
  (into {} (map (fn [[from]] [(owner rt from) from])) (split-range rt key-range)))

(defn split-key-within
  "The first split key under `prefix`, in hex, or nil if the prefix lies within one partition."
  [rt prefix]
  (when (partitions/partitioned? rt)
    (some-> (split-range rt [prefix (kv-op/after-prefix prefix)]) second first split-keys/hex)))

(defn check-single-partition
  "Throws ex-info `:raft/cross-partition` if the structure at the encoded `prefix` spans partitions."
  [rt prefix]
  (when-let [split-key (split-key-within rt prefix)]
    (let [structure (split-keys/hex prefix)]
      (throw (split-keys/crossing (str "The structure " (split-keys/display structure) " spans the split key "
                                       (split-keys/display split-key) " between two partitions: "
                                       "use one structure on each side of it, or quorate.kv.")
                                  [structure] split-key)))))
