(ns quorate.impl.codec.wire
  "The byte format between JVM and engine: little-endian numbers, `u32` lengths. The layouts are those of
  `native/session/src/session.rs`."
  (:require [quorate.impl.codec.abi :as abi])
  (:import (java.nio ByteBuffer ByteOrder)
           (java.nio.charset StandardCharsets)
           (quorate.impl WireSink)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def gather-begins "The body of op-gather before many callbacks." (byte-array [1]))
(def gather-ends "The body of op-gather after them." (byte-array [0]))

(def consistencies
  "The engine's numbers for the consistency of a read."
  {:linearizable abi/consistency-linearizable, :lease abi/consistency-lease, :local abi/consistency-local})

(defn utf-8 ^bytes [^String text]
  (.getBytes text StandardCharsets/UTF_8))

(defn buffer
  "A little-endian view of `bytes`."
  ^ByteBuffer [^bytes bytes]
  (.order (ByteBuffer/wrap bytes) ByteOrder/LITTLE_ENDIAN))

(defn take-bytes
  "The next `n` bytes of `in`, copied."
  ^bytes [^ByteBuffer in ^long n]
  (let [out (byte-array n)]
    (.get in out)
    out))

(defn take-text
  "The next `n` bytes of `in` as UTF-8."
  ^String [^ByteBuffer in ^long n]
  (String. ^bytes (take-bytes in n) StandardCharsets/UTF_8))

(defn take-string
  "The next text of `in`, with its `u32` length before it."
  ^String [^ByteBuffer in]
  (take-text in (bit-and (.getInt in) 0xffffffff)))

(defn take-blob
  "The next bytes of `in`, with their `u32` length before them."
  ^bytes [^ByteBuffer in]
  (take-bytes in (bit-and (.getInt in) 0xffffffff)))

;; ---------------------------------------------------------------------------------------------------- building

(defn sink
  "An empty buffer for building a request. The functions that append to it return it. One of exactly the `expected`
  bytes is built faster."
  (^WireSink [] (WireSink.))
  (^WireSink [^long expected] (WireSink. (int expected))))

(defn u8! [^WireSink out ^long n] (.number out n 1))
(defn u16! [^WireSink out ^long n] (.number out n 2))
(defn u32! [^WireSink out ^long n] (.number out n 4))
(defn u64! [^WireSink out ^long n] (.number out n 8))

(defn raw! [^WireSink out ^bytes bytes]
  (.raw out bytes))

(defn blob! [^WireSink out ^bytes bytes]
  (-> out (.number (alength bytes) 4) (.raw bytes)))

(defn size
  "The number of bytes in `out`."
  ^long [^WireSink out]
  (.length out))

(defn built ^bytes [^WireSink out]
  (.toBytes out))

(defn snapshot-answer
  "The body of op-snapshot-done and op-install-done: the `ticket`, and the reason of a failure, nil on success."
  ^bytes [^long ticket reason]
  (-> (sink) (u64! ticket) (u8! (if reason 0 1)) (raw! (utf-8 (str reason))) built))

(defn ask-body
  "The body of a request, the bytes `question`, to the host of the node named `server`."
  ^bytes [^String server ^bytes question]
  (-> (sink) (blob! (utf-8 server)) (raw! question) built))

(defn answered-body
  "The body of op-answered for the request `ticket`: the answer if `ok?`, else an error message, as bytes."
  ^bytes [^long ticket ok? ^bytes payload]
  (-> (sink) (u64! ticket) (u8! (if ok? 1 0)) (raw! payload) built))

(defn move-body
  "The body of a move of the partition `number` to the servers with the `names`."
  ^bytes [number names]
  (built (reduce blob! (u16! (sink) number) (map utf-8 names))))

(defn membership-body
  "The body of a membership change: `operation` :add, :remove, :transfer or :add-learner."
  ^bytes [operation ^String server ^String address]
  (-> (sink)
      (u8! (case operation :add 1, :remove 2, :transfer 3, :add-learner 4))
      (blob! (utf-8 server))
      (blob! (utf-8 address))
      built))
