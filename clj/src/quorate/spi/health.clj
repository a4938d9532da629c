(ns quorate.spi.health
  "What a front end needs for its health checks. `node` is a member, or a member's store."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.partitions :as partitions])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn election-timeout-ms
  "The election timeout of `node`."
  [node]
  (:timeout-ms (:config (:quorate.raft/runtime node))))

(def ^:private unused-suffix "In hex. Appended to the start of a range, it gives a key that no program writes."
  "0000005f6865616c7468")

(defn- probe-key
  "A key in the range of partition `number` that starts at `from`, in hex."
  ^bytes [rt [from number]]
  (let [k (split-keys/stored (str from unused-suffix))]
    (if (and (<= (alength k) abi/key-bytes-max) (= number (partitions/owner rt k)))
      k
      (split-keys/stored from))))

(defn confirm-partitions!
  "A future that completes once a majority of every partition has confirmed its leader. It reads an unused key in
  each, because a barrier would also wait for all unfinished transactions."
  ^CompletableFuture [store timeout-ms]
  (let [rt (node/store-runtime store)]
    (futures/all
     ;; A partition's first range is the one that a split cannot take away.
     (vec (for [[number [first-range]] (group-by val (partitions/routes rt))
                :when (pos? (long number))
                :let  [body (read/get-request kv-op/encoded (node/consistency-of nil) (probe-key rt first-range))]]
            (node/request! rt abi/kind-read :get body timeout-ms (constantly nil)))))))
