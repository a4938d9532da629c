(ns quorate.impl.codec
  "Encodes entries and values as bytes, and decodes them.

  The first byte is the format:

      1  EDN text in UTF-8
      2  a plain byte array
      3  the user's id, then the entry: `u32` length (little-endian) · the id as EDN text · a value of format 1 or 2
      4  numbers that the key-value store puts before an appended value, see [[numbers]], then a value of format 1 or 2
      5  a dead letter made by the engine, see `quorate.impl.codec.dead-letter`
      6  only in snapshots, see `quorate.impl.codec.snapshots`

  Numbers 7 and up are reserved for later versions; reading one is an error that says so.

  Each node can add types to EDN, see [[types]]; by default the functions here only know the plain ones."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.reader :as reader]
            [quorate.impl.codec.snapshots :as snapshots]
            [quorate.impl.codec.writer :as writer]
            [quorate.impl.optional :refer [deferred]])
  (:import (java.io BufferedOutputStream ByteArrayInputStream ByteArrayOutputStream File FileInputStream
                    FileOutputStream InputStream)
           (java.nio ByteBuffer ByteOrder)
           (java.nio.channels FileChannel)
           (java.nio.file OpenOption StandardOpenOption)
           (quorate.impl Span)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(deferred decode-letter 'quorate.impl.codec.dead-letter/decode)

(def ^:const format-edn "EDN text in UTF-8." 1)
(def ^:const format-bytes "A plain byte array." 2)
(def ^:const format-command "The user's id, and the entry." 3)

(def ^:const format-numbered "Numbers of the key-value store, and a value." 4)

(def ^:const format-dead-letter "A dead letter made by the engine." 5)

(def ^:private ^:const taken-mask "The top two bits of `taken` are the engine's flags." 0x3fffffff)

(def ^:private ^:const numbers-bytes "Bytes before the value: the format, u32, three times u64." 29)

(def ^:private ^:const command-header "Bytes before the id: the format and the id's length." 5)

(def ^:private plain-for-machines
  (writer/types nil nil true))

(defn types
  "The types for a node with `config`: the plain ones, and those of its `:readers` and `:writers`."
  [{:keys [readers writers]}]
  (if (or readers writers)
    (writer/types readers writers false)
    writer/plain))

(defn machine-types
  "[[types]] for the values that a state machine gets. A record whose class is missing becomes an UnknownRecord, not a
  tagged literal. Snapshots keep more types than entries do, unless the caller sets `:keep-types?` to false."
  [{:keys [readers writers merge-duplicates-fn]}]
  (assoc (if (or readers writers)
           (writer/types readers writers true)
           plain-for-machines)
         :keep-types?         true
         :merge-duplicates-fn merge-duplicates-fn))

(defn- too-large [^long bytes]
  (errors/error :raft/too-large
                (str "The entry has " bytes " bytes; at most " abi/entry-bytes-max " are allowed.")
                {:bytes bytes, :limit abi/entry-bytes-max}))

(defn- prefixed
  "A new array: `format`, then `payload`."
  ^bytes [^long format ^bytes payload]
  (let [n (alength payload)]
    (when (> (inc n) abi/entry-bytes-max)
      (throw (too-large (inc n))))
    (let [out (byte-array (inc n))]
      (aset out 0 (unchecked-byte format))
      (System/arraycopy payload 0 out 1 n)
      out)))

(defn text-bytes
  "`value` as EDN text in UTF-8 without a format byte, for the engine's own configuration."
  ^bytes [value]
  (writer/text writer/plain value abi/entry-bytes-max nil))

(def in-any-order "See [[writer/in-any-order]]." writer/in-any-order)

(defn text-bytes-in-any-order
  "[[text-bytes]], but see [[in-any-order]]."
  ^bytes [value]
  (writer/text (in-any-order writer/plain) value abi/entry-bytes-max nil))

(defn check-bytes
  "Returns the byte array `value` if it fits into an entry, in which [[format-bytes]] comes first. Throws ex-info
  `:raft/too-large`."
  ^bytes [^bytes value]
  (when (>= (alength value) abi/entry-bytes-max)
    (throw (too-large (inc (alength value)))))
  value)

(defn encode
  "`value` as bytes: a byte array unchanged, anything else as EDN. Throws ex-info `:raft/unreadable` with the `:path`
  and `:class` of a part that could not be read back (a function, an object, a regular expression), or
  `:raft/too-large`."
  (^bytes [value] (encode writer/plain value))
  (^bytes [types value]
   (if (bytes? value)
     (prefixed format-bytes value)
     (writer/text types value abi/entry-bytes-max format-edn))))

(defn encode-command
  "`value` with the user's `id`, any EDN value of the plain types except nil. Throws like [[encode]]."
  (^bytes [id value] (encode-command writer/plain id value))
  (^bytes [types id value]
   (let [^bytes id-text (text-bytes id)
         ^bytes payload (encode types value)
         n   (+ (long command-header) (alength id-text) (alength payload))]
     (when (> n abi/entry-bytes-max)
       (throw (too-large n)))
     (-> (ByteBuffer/allocate (int n))
         (.order ByteOrder/LITTLE_ENDIAN)
         (.put (unchecked-byte format-command))
         (.putInt (alength id-text))
         (.put id-text)
         (.put payload)
         .array))))

(defn command?
  "True if the entry `body` has a user's id."
  [^Span body]
  (and (< (.from body) (.to body))
       (= (long (aget ^bytes (.bytes body) (.from body))) (long format-command))))

(defn- id-end
  "The end of the id of the command between `from` and `to`. Throws ex-info `:raft/corrupt` if the id is cut off."
  ^long [^bytes bytes ^long from ^long to]
  (let [start (+ from (long command-header))
        size  (if (<= start to)
                (long (.getInt (.order (ByteBuffer/wrap bytes) ByteOrder/LITTLE_ENDIAN) (int (inc from))))
                -1)
        end   (+ start size)]
    (when (or (neg? size) (> end to))
      (throw (errors/error :raft/corrupt "The entry is damaged: its id is truncated.")))
    end))

(defn command-id
  "The user's id of the entry `body`, for which [[command?]] is true. Throws ex-info `:raft/corrupt`."
  [^Span body]
  (reader/from-bytes (.bytes body) (+ (.from body) (long command-header)) (id-end (.bytes body) (.from body) (.to body))))

(defn numbers
  "What the key-value store has put before the appended value in `bytes`: `[taken count bytes weight]`, see
  `native/store/src/kv/op.rs`. Nil for other values."
  [^bytes bytes]
  (when (and (>= (alength bytes) (long numbers-bytes)) (= (long format-numbered) (long (aget bytes 0))))
    (let [in (.order (ByteBuffer/wrap bytes) ByteOrder/LITTLE_ENDIAN)]
      [(bit-and (.getInt in 1) taken-mask) (.getLong in 5) (.getLong in 13) (.getLong in 21)])))

(defn number
  "The second of the [[numbers]] in `bytes`, or 0: fast, for each entry that is read."
  ^long [^bytes bytes]
  (if (and (>= (alength bytes) (long numbers-bytes)) (= (long format-numbered) (long (aget bytes 0))))
    (.getLong (.order (ByteBuffer/wrap bytes) ByteOrder/LITTLE_ENDIAN) 5)
    0))

(defn decode
  "The value in `bytes` between `from` and `to`, without a user's id. Throws ex-info `:raft/corrupt` if [[encode]] did
  not write them."
  ([bytes] (decode writer/plain bytes))
  ([types ^bytes bytes] (decode types bytes 0 (alength bytes)))
  ([types ^bytes bytes ^long from ^long to]
   (when (>= from to)
     (throw (errors/error :raft/corrupt "The entry is empty.")))
   (let [format (long (aget bytes from))
         start  (inc from)]
     (cond
       (= format (long format-edn))   (reader/from-bytes (:tags types) bytes start to)
       (= format (long format-bytes)) (java.util.Arrays/copyOfRange bytes (int start) (int to))
       (= format (long format-command)) (decode types bytes (id-end bytes from to) to)
       (= format (long format-numbered)) (decode types bytes (+ from (long numbers-bytes)) to)
       (= format (long format-dead-letter)) (decode-letter #(decode types %) bytes from to)
       :else (throw (errors/error :raft/corrupt (str "The entry has format " format ", which this version of Quorate "
                                                     "cannot read; use a newer one.")))))))

(defn decode-span
  "The value in `body`, see [[decode]]."
  [types ^Span body]
  (decode types (.bytes body) (.from body) (.to body)))

(defn read-text
  "The value in `bytes`, EDN text in UTF-8 without a format byte, as the engine writes it."
  [^bytes bytes]
  (reader/from-bytes bytes 0 (alength bytes)))

(defn- opened ^InputStream [file]
  (FileInputStream. (io/file file)))

(defn read-file
  "The value that [[write-file!]] wrote to `file`. Throws ex-info `:raft/corrupt`, or IOException."
  ([file] (read-file writer/plain file))
  ([types file]
   (with-open [in (opened file)]
     (snapshots/read-value types in))))

(defn begin-file!
  "Streams `value`, of any size, to `file`. Returns a function that forces the file to the disk and checks that it is
  readable, without using `value` again. Both throw ex-info `:raft/unreadable`, or IOException."
  [types value file]
  (let [^File file (io/file file)
        doubtful?  (with-open [out (BufferedOutputStream. (FileOutputStream. file) 65536)]
                     (snapshots/write! types value out))]
    (fn []
      (with-open [channel (FileChannel/open (.toPath file) (into-array OpenOption [StandardOpenOption/WRITE]))]
        (.force channel true))
      (when doubtful?
        (snapshots/check! types #(opened file))))))

(defn write-file!
  "Streams `value`, of any size, to `file` and forces it to the disk. Throws ex-info `:raft/unreadable`, or
  IOException."
  ([value file] (write-file! writer/plain value file))
  ([types value file] ((begin-file! types value file))))

(defn through-snapshot
  "`value` as [[read-file]] returns it after [[write-file!]], but in memory. Throws like these, and ex-info
  `:raft/too-large` beyond `limit` bytes."
  [types value ^long limit]
  (let [buffer    (ByteArrayOutputStream.)
        doubtful? (snapshots/write! types value (snapshots/limited buffer limit))
        bytes     (.toByteArray buffer)]
    (when doubtful?
      (snapshots/check! types #(ByteArrayInputStream. bytes)))
    (snapshots/read-value types (ByteArrayInputStream. bytes))))
