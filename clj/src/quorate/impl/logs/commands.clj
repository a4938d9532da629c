(ns quorate.impl.logs.commands
  "The writes that change a log, for the current cluster version. See `native/store/src/kv/op.rs` for the layouts."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.logs.compat :as compat]
            [quorate.impl.node.cluster-version :as cluster-version])
  (:import (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- native? [log]
  (cluster-version/at-least? (:rt log) 2))

(defn- op [log code]
  (-> (wire/sink) (wire/u8! 15) (wire/blob! (:element log)) (wire/u8! code)))

(defn- raw [out]
  [:raw (wire/built out)])

(defn append
  "The parts of an append request that depend on the cluster version."
  [log weight value]
  (if (native? log)
    {:writes [(-> (op log 1) (wire/blob! (:options-bytes log)) (wire/u64! weight) (wire/blob! value) raw)]}
    (compat/append log weight value)))

(defn refresh
  "The writes that make the engine reread the log's options and reader positions; none at cluster version 1."
  [log create?]
  (when (native? log)
    [(-> (op log 2) (wire/u8! (if create? 1 0)) (wire/blob! (:options-bytes log)) raw)]))

(defn delete
  "The write that deletes the log, or as much of it as one command may."
  [log]
  (raw (op log 3)))

(defn trim
  "The write that deletes the entries up to and including `last-key`, or as many as one command may."
  [log ^bytes last-key]
  (-> (wire/sink) (wire/u8! 5)
      (wire/blob! (:prefix log)) (wire/blob! (Arrays/copyOf last-key (inc (alength last-key)))) (wire/u32! 0)
      raw))

(defn add-reader
  "The writes that create the reader with the key `k`, and the log if necessary."
  [log k position]
  (into [[:put k (codec/encode position)]]
        (or (refresh log true) [[:declare (:prefix log)] (compat/count-readers log 1)])))

(defn move-reader
  "The writes that commit a reader's position."
  [log k position]
  (into [[:put k (codec/encode position)]] (refresh log false)))

(defn remove-reader
  "The writes that delete an existing reader."
  [log k]
  (into [[:delete k]] (or (refresh log false) [(compat/count-readers log -1)])))
