(ns quorate.impl.kv.barriers
  "Narrows read barriers. In a partition, a barrier waits for the transactions that are prepared there, and those can
  wait for another partition that is down. With a scope, it waits only for those that write the caller's keys."
  (:require [quorate.impl.codec.wire :as wire]
            [quorate.impl.node.partitions :as partitions])
  (:import (java.nio ByteBuffer)
           (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private marker "Begins a barrier with a scope; see the engine's `kv/op/barrier.rs`."
  (byte-array (map unchecked-byte (concat [0xff 0] (map int "scope")))))

(def ^:private ^:const bytes-max "A larger scope is made coarser, since every grant and job may send one." 8192)

(defn- size ^long [encoded-keys]
  (reduce (fn [^long sum ^bytes k] (+ sum 4 (alength k))) 0 encoded-keys))

(defn- truncated [prefixes ^long length]
  (->> prefixes
       (into #{} (map (fn [^bytes k] (ByteBuffer/wrap (Arrays/copyOf k (int (min length (alength k))))))))
       (mapv (fn [^ByteBuffer k] (.array k)))))

(defn- bounded
  "`prefixes`, or few enough shorter ones that cover them."
  [prefixes]
  (loop [prefixes prefixes, length 64]
    (if (<= (size prefixes) bytes-max)
      prefixes
      (recur (truncated prefixes length) (quot (* 3 length) 4)))))

(defn scoped
  "What to pass to `node/barrier!` in place of the encoded key `k`, so that the barrier waits only for the transactions
  that write under the encoded `prefixes`. If `k` is too long for that, it waits for all in the partition."
  ^bytes [rt ^bytes k prefixes]
  (if (and (partitions/partitioned? rt) (<= (alength k) bytes-max))
    (wire/built (reduce wire/blob! (wire/raw! (wire/sink) marker) (cons k (bounded prefixes))))
    k))
