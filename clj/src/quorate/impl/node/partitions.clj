(ns quorate.impl.node.partitions
  "Lookups in the engine's routing table, for operations that span several requests; the engine routes single requests
  itself. Partition 0 is the root group, which holds all keys of an unpartitioned store."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]))

(set! *warn-on-reflection* true)

(defn partitioned?
  "True if the store is partitioned."
  [rt]
  (some? (:routes rt)))

(defn highest
  "The number of the last partition."
  [rt]
  (reduce max 0 (vals (:routes rt))))

(defn owner
  "The partition that contains the encoded key `k`."
  [rt k]
  (if-let [routes (:routes rt)]
    (val (first (rsubseq routes <= (split-keys/hex k))))
    0))

(defn split-range
  "Splits the encoded key range `[from to]` at partition boundaries. Returns one or more ranges in order."
  [rt [from to]]
  (let [cuts (when-let [routes (:routes rt)]
               (map (comp split-keys/stored key) (subseq routes > (split-keys/hex from) < (split-keys/hex to))))]
    (mapv vector (cons from cuts) (concat cuts [to]))))

(defn split-key-within
  "The first split key under `prefix`, in hex, or nil if the prefix lies within one partition."
  [rt prefix]
  (when (partitioned? rt)
    (some-> (split-range rt [prefix (kv-op/after-prefix prefix)]) second first split-keys/hex)))

(defn check-single-partition
  "Throws ex-info `:raft/cross-partition` if the structure at the encoded `prefix` spans partitions."
  [rt prefix]
  (when-let [split-key (split-key-within rt prefix)]
    (throw (split-keys/crossing (str "The structure #x" (split-keys/hex prefix) " spans the split key #x" split-key
                                  " between two partitions: "
                                  "use one structure on each side of it, or quorate.kv.")))))

(defn cross-partition-error
  "The error for a transaction whose structures, at the encoded keys `one` and `other`, are in different partitions."
  [{:keys [routes]} one other]
  (let [[low high] (sort (map split-keys/hex [one other]))]
    (split-keys/crossing (str "The structures #x" low " and #x" high
                           " are in different partitions, with the split key #x"
                           (key (first (rsubseq routes <= high)))
                           " between them, so nothing was done: use one d/dosync for each partition."))))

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
             :problems  (mapv #(update % :server server) problems)))

(defn readable
  "Decodes the keys in a partitioned store's `status` and maps its server names with `server`."
  [{:keys [partitions draining] :as status} server]
  (assoc status
         :partitions (mapv (partial partition-status server) partitions (concat (map :from (rest partitions)) [nil]))
         :draining   (mapv server draining)))
