(ns quorate.impl.node.partitions
  "Which partition a key is in, as in `native/engine/src/partitions/layout.rs`, and the partitions in a status. The engine routes by itself;
  this is for what takes several requests. Partition 0 is the node's own group, which has all keys of a store without partitions."
  (:require [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.split-keys :as split-keys]))

(set! *warn-on-reflection* true)

(defn routes
  "The `:routes` of a runtime with the borders `all`: a sorted map from the first key of each range, in hex, to its partition."
  [all]
  (let [ends  (map #(split-keys/hex (kv-op/after-prefix (split-keys/stored %))) split-keys/everywhere)
        owner (fn [k] (if (split-keys/everywhere? k) 0 (inc (count (remove #(pos? (compare % k)) all)))))]
    (into (sorted-map) (map (juxt identity owner)) (concat [""] all split-keys/everywhere ends))))

(defn partitioned?
  "Whether the store of `rt` has partitions."
  [rt]
  (some? (:routes rt)))

(defn highest
  "The number of the last partition."
  [rt]
  (reduce max 0 (vals (:routes rt))))

(defn owner
  "The number of the partition that has the stored key `k`, a byte array."
  [rt k]
  (if-let [routes (:routes rt)]
    (val (first (rsubseq routes <= (split-keys/hex k))))
    0))

(defn pieces
  "The range `[from to]` of stored keys, cut at each border: at least one such range, ascending."
  [rt [from to]]
  (let [cuts (when-let [routes (:routes rt)]
               (map (comp split-keys/stored key) (subseq routes > (split-keys/hex from) < (split-keys/hex to))))]
    (mapv vector (cons from cuts) (concat cuts [to]))))

(defn border-within
  "The first border among the stored keys that begin with `prefix`, in hex; nil if they are in one partition."
  [rt prefix]
  (when (partitioned? rt)
    (some-> (pieces rt [prefix (kv-op/after-prefix prefix)]) second first split-keys/hex)))

(defn check-whole
  "Throws ex-info `:raft/cross-partition` unless all keys of the structure with the stored `prefix` are in one partition."
  [rt prefix]
  (when-let [border (border-within rt prefix)]
    (throw (split-keys/crossing (str "The structure #x" (split-keys/hex prefix) " has the border #x" border " between two partitions inside it: "
                                  "use one structure on each side of it, or quorate.kv.")))))

(defn not-together
  "The ex-info `:raft/cross-partition` for a transaction with the structures at the stored keys `one` and `other`."
  [{:keys [routes]} one other]
  (let [[low high] (sort (map split-keys/hex [one other]))]
    (split-keys/crossing (str "The structures #x" low " and #x" high " are in different partitions, with the border #x"
                           (key (first (rsubseq routes <= high))) " between them, so nothing was done: use one d/dosync for each partition."))))

;; ------------------------------------------------------------------------------------------------------ status

(defn- shown [server {:keys [from servers leader joining leaving problems] :as one} to]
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
  "The engine's `status` of a store with partitions, with readable keys, and the names that the function `server` returns."
  [{:keys [partitions draining] :as status} server]
  (assoc status
         :partitions (mapv (partial shown server) partitions (concat (map :from (rest partitions)) [nil]))
         :draining   (mapv server draining)))

(def divided? partitioned?)
