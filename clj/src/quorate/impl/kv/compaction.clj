(ns quorate.impl.kv.compaction
  "Compacts one server on request."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]))

(set! *warn-on-reflection* true)

(def ^:const timeout-ms-default "One hour." 3600000)

(defn- sizes [payload]
  (let [in (wire/buffer payload)]
    {:bytes-before (.getLong in), :bytes-after (.getLong in)}))

(defn compact!
  "See `quorate.kv/compact!`."
  [rt timeout-ms]
  (node/member rt "compact a store" "Do this on each member, or with `quorate compact`.")
  (when-not (= :kv (:machine (:config rt)))
    (throw (errors/error :raft/invalid "Only a key-value store can be compacted; take a snapshot instead.")))
  (node/request! rt abi/kind-compact :compact (byte-array 0) (node/check-timeout timeout-ms) sizes))
