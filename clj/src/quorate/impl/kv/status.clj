(ns quorate.impl.kv.status
  "Decodes the keys in a store's status, which the engine writes in hex."
  (:require [quorate.impl.codec.split-keys :as split-keys]))

(set! *warn-on-reflection* true)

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

(defn- readable-split [split]
  (-> split (update :key split-keys/readable) (update :problem #(some-> % split-keys/in-words))))

(defn- readable-reasons [reasons]
  (mapv #(update % :reason split-keys/in-words) reasons))

(defn- with-partitions [{:keys [partitions draining] :as status} server]
  (assoc status
         :partitions (mapv (partial partition-status server) partitions (concat (map :from (rest partitions)) [nil]))
         :draining   (mapv server draining)
         :local-replicas (filterv :revision (map #(assoc (:local %) :partition (:partition %)) partitions))))

(defn readable
  "Decodes the keys in `status`, and maps the server names of its partitions with `server`."
  [status server]
  (cond-> status
    (:partitions status)   (with-partitions server)
    (:split status)        (update :split readable-split)
    (:unsplittable status) (update :unsplittable readable-reasons)))
