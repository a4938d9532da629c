(ns quorate.impl.logs.commands
  "The writes that change a log. See `native/store/src/kv/op.rs` for the layouts."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.wire :as wire])
  (:import (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- op [log code]
  (-> (wire/sink) (wire/u8! 15) (wire/blob! (:element log)) (wire/u8! code)))

(defn- raw [out]
  [:raw (wire/built out)])

(defn append
  "The write that appends the encoded `value`."
  [log weight value]
  (-> (op log 1) (wire/blob! (:options-bytes log)) (wire/u64! weight) (wire/blob! value) raw))

(defn refresh
  "The writes that make the engine reread the log's options and reader positions."
  [log create?]
  [(-> (op log 2) (wire/u8! (if create? 1 0)) (wire/blob! (:options-bytes log)) raw)])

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
  (into [[:put k (codec/encode position)]] (refresh log true)))

(defn move-reader
  "The writes that commit a reader's position."
  [log k position]
  (into [[:put k (codec/encode position)]] (refresh log false)))

(defn remove-reader
  "The writes that delete an existing reader."
  [log k]
  (into [[:delete k]] (refresh log false)))
