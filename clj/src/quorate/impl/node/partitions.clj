(ns quorate.impl.node.partitions
  "Lookups in the engine's routing table, for operations that span several requests; the engine routes single requests
  itself. Partition 0 is the root group, which holds all keys of an unpartitioned store.

  Splits change the table at any time. A key only ever moves to a new partition, where its revisions keep increasing."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]))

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

(defn owner
  "The partition that contains the encoded key `k`."
  [rt k]
  (if-let [routes (routes rt)]
    (val (first (rsubseq routes <= (split-keys/hex k))))
    0))

(defn split-range
  "Splits the encoded key range `[from to]` at partition boundaries. Returns one or more ranges in order."
  [rt [from to]]
  (let [cuts (when-let [routes (routes rt)]
               (map (comp split-keys/stored key) (subseq routes > (split-keys/hex from) < (split-keys/hex to))))]
    (mapv vector (cons from cuts) (concat cuts [to]))))

(defn first-keys
  "A map from each partition that overlaps the encoded `key-range` to a key in both."
  [rt key-range]
  (into {} (map (fn [[from]] [(owner rt from) from])) (split-range rt key-range)))

(defn split-key-within
  "The first split key under `prefix`, in hex, or nil if the prefix lies within one partition."
  [rt prefix]
  (when (partitioned? rt)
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

;; ------------------------------------------------------------------------------------------------------ status

(defn- partition-status [server {:keys [from servers leader joining leaving problems] :as one} to]
  (array-map :partition (:partition one)
             :from      (some-> from split-keys/readable)
             :to        (some-> to split-keys/readable)
             :servers   (mapv server servers)
             :leader    (server leader)
             :joining   (mapv server joining)
             :leaving   (mapv server leaving)
             :pinned?   (:pinned? one)
             :revision  (:revision one)
             :keys      (:keys one)
             :bytes     (:bytes one)
             :problems  (mapv #(update % :server server) problems)))

(defn readable-split
  "Decodes the keys in the `:split` of a status."
  [split]
  (-> split (update :key split-keys/readable) (update :problem #(some-> % split-keys/in-words))))

(defn readable-reasons
  "Decodes the keys in the `:unsplittable` of a status."
  [reasons]
  (mapv #(update % :reason split-keys/in-words) reasons))

(defn readable
  "Decodes the keys in a partitioned store's `status` and maps its server names with `server`."
  [{:keys [partitions draining] :as status} server]
  (assoc status
         :partitions (mapv (partial partition-status server) partitions (concat (map :from (rest partitions)) [nil]))
         :draining   (mapv server draining)
         :local-replicas (filterv :revision (map #(assoc (:local %) :partition (:partition %)) partitions))))
