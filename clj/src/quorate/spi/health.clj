(ns quorate.spi.health
  "What a front end needs for its health checks. `node` is a member, or a member's store.

  The futures do not wait behind the application's callbacks. They complete on the thread that polls the engine, so what
  depends on them must not block."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.kv.barriers :as barriers]
            [quorate.impl.node :as node])
  (:import (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(defn election-timeout-ms
  "The election timeout of `node`."
  [node]
  (:timeout-ms (:config (:quorate.raft/runtime node))))

(defn confirm-root!
  "A future that completes once `node` has caught up with a leader of the root group that a majority confirms. With
  `raw-key`, which that group holds, it reads that instead of waiting for a barrier, which covers the partitions too."
  ^CompletableFuture [node raw-key timeout-ms]
  (let [rt (:quorate.raft/runtime node)]
    (if raw-key
      (node/immediate-read! rt abi/kind-read (read/get-request kv-op/raw (node/consistency-of nil) raw-key) timeout-ms)
      (node/immediate-barrier! rt {:timeout-ms timeout-ms} nil))))

(defn confirm-partitions!
  "A future that completes once a majority of every partition has confirmed its leader. It waits for no transaction."
  ^CompletableFuture [store timeout-ms]
  (let [rt (node/store-runtime store)]
    (node/immediate-barrier! rt {:timeout-ms timeout-ms} (barriers/scoped rt (byte-array 0) []))))
