(ns quorate.impl.machine.backup-format
  "Backups as streams: their checksums, and the time at which they were taken. The engine reads only files; its
  `snapshot/format.rs` has the layout.

  A backup is a snapshot whose header ends with a *stamp*, `time_ms u64 · \"taken at\"`. Every release ignores that. It
  is added when the snapshot is read, because an idle cluster serves the same snapshot for days. The stamp of a
  *disputed* backup, taken while no majority showed whose state is right, has a mark before it."
  (:require [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors])
  (:import (clojure.lang ExceptionInfo SeqEnumeration)
           (java.io BufferedInputStream ByteArrayInputStream EOFException FilterInputStream InputStream
                    SequenceInputStream)
           (java.nio ByteBuffer ByteOrder)
           (java.nio.charset StandardCharsets)
           (java.util Arrays)
           (java.util.zip CRC32)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn- ascii ^bytes [^String text] (.getBytes text StandardCharsets/US_ASCII))

(def ^:private magic (ascii "quorsnap"))
(def ^:private store-magic "Of any version; see the engine's `kv/snapshot.rs`." (ascii "QKV"))
(def ^:private stamp-mark (ascii "taken at"))
(def ^:private disputed-mark (ascii "\u0000disputed state\u0000"))
(def ^:private ^:const version 1)
(def ^:private ^:const fixed-bytes "The magic, the version and the header's length." 16)
(def ^:private ^:const stamp-bytes 16)
(def ^:private ^:const header-bytes-max "The largest frame in which members can send it." abi/frame-bytes-max)

(defn- buffer ^ByteBuffer [size]
  (.order (ByteBuffer/allocate (int size)) ByteOrder/LITTLE_ENDIAN))

(defn- damaged [why]
  (errors/error :raft/corrupt (str "The backup is incomplete or damaged: " why ". Use another backup.")))

(defn- extended
  "`start`, followed by the next `n` bytes of `in`."
  ^ByteBuffer [^ByteBuffer start ^InputStream in n]
  (let [n     (long n)
        from  (.capacity start)
        whole (.put (buffer (+ from n)) (.array start))]
    (when (< (.readNBytes in (.array whole) from n) n)
      (throw (damaged "it ends too early")))
    whole))

(defn- has? [^ByteBuffer octets ^long offset ^bytes wanted]
  (.equals (.slice octets offset (alength wanted)) (ByteBuffer/wrap wanted)))

(defn- header-checksum [^ByteBuffer header]
  (unchecked-int (.getValue (doto (CRC32.) (.update (.array header) 0 (- (.capacity header) 4))))))

(defn- read-header
  "Everything before the first chunk."
  ^ByteBuffer [in]
  (let [fixed  (extended (buffer 0) in fixed-bytes)
        length (.getInt fixed 12)]
    (cond (not (has? fixed 0 magic))            (throw (damaged "it does not begin like a backup"))
          (not (<= 0 length header-bytes-max)) (throw (damaged "its header has an impossible length")))
    (let [header (extended fixed in (+ length 4))]
      (cond (not= (header-checksum header) (.getInt header (+ fixed-bytes length)))
            (throw (damaged "its header's checksum is wrong"))

            (not= version (.getInt header 8))
            (throw (errors/error :raft/refused (str "The backup has format " (.getInt header 8) ", this version of "
                                                    "Quorate knows " version ": use a newer one.")))

            :else header))))

(defn- read-chunk
  "The chunk `number`, or the end record."
  ^ByteBuffer [in number]
  (let [head   (extended (buffer 0) in 8)
        length (.getInt head 0)
        _      (when-not (<= 0 length abi/snapshot-chunk-bytes) (throw (damaged "a chunk has an impossible length")))
        chunk  (extended head in (if (zero? length) 8 length))
        sum    (doto (CRC32.)
                 (.update (.array (-> (buffer 12) (.putLong (long number)) (.putInt length))))
                 (.update (.array chunk) 8 (- (.capacity chunk) 8)))]
    (when-not (== (unchecked-int (.getValue sum)) (.getInt chunk 4))
      (throw (damaged "a checksum is wrong")))
    chunk))

(defn- chunks [^InputStream in number total]
  (lazy-seq
   (let [chunk  (read-chunk in number)
         length (.getInt chunk 0)]
     (cond (pos? length) (cons chunk (chunks in (inc (long number)) (+ (long total) length)))
           (and (== (long total) (.getLong chunk 8)) (neg? (.read in))) [chunk]
           :else         (throw (damaged "its end record does not match"))))))

(defn- stream-of ^InputStream [^ByteBuffer octets]
  (ByteArrayInputStream. (.array octets)))

(defn begins?
  "Whether `in` begins like a backup."
  [^InputStream in]
  (Arrays/equals ^bytes magic (.readNBytes in (count magic))))

(defn whole?
  "Whether the chunks in `in` lead to the end record. It skips their contents, so it is quick, but finds little damage
  besides truncation."
  [^InputStream in]
  (try (read-header in)
       (loop []
         (let [length (.getInt (extended (buffer 0) in 8) 0)]
           (cond (neg? length)  false
                 (zero? length) (do (extended (buffer 0) in 8) (neg? (.read in)))
                 :else          (do (.skipNBytes in length) (recur)))))
       (catch EOFException _ false)
       (catch ExceptionInfo e (not= :raft/corrupt (:error (ex-data e))))))

(defn checked
  "The backup in `in`, which the caller closes. Nothing is passed on before its checksum is verified. Throws, also while
  it is read, ex-info `:raft/corrupt`, and `:raft/refused` for a newer format."
  ^InputStream [in]
  (SequenceInputStream. (SeqEnumeration. (map stream-of (cons (read-header in) (chunks in 0 0))))))

(defn payload
  "The state machine's bytes in the snapshot or backup `in`. Closing the stream closes `in`. Throws like [[checked]]."
  ^InputStream [^InputStream in]
  (try
    (read-header in)
    (let [contents (fn [^ByteBuffer chunk] (ByteArrayInputStream. (.array chunk) 8 (.getInt chunk 0)))
          chunks   (SequenceInputStream. (SeqEnumeration. (map contents (chunks in 0 0))))]
      (proxy [FilterInputStream] [chunks]
        (close [] (.close in))))
    (catch Throwable t
      (.close in)
      (throw t))))

(defn- piece
  "The next piece of the `payload` of a backup that has parts. An empty one ends a part."
  ^ByteBuffer [payload]
  (extended (buffer 0) payload (.getInt (extended (buffer 0) payload 4) 0)))

(defn- part-pieces
  "The pieces of the next part's state, lazily."
  [payload]
  (piece payload)
  (take-while #(pos? (.capacity ^ByteBuffer %)) (repeatedly #(piece payload))))

(defn count-parts
  "The number of parts in the verified backup `in`, which has partitions or named groups; see the engine's
  `partitions/backup.rs`. Closes `in`."
  [in]
  (with-open [parts (BufferedInputStream. (payload in))]
    (loop [n 0]
      (.mark parts 1)
      (if (neg? (.read parts))
        n
        (do (.reset parts) (dorun (part-pieces parts)) (recur (inc n)))))))

(defn part
  "The state machine's bytes in the part `n` of such a backup, from 0. Closing the stream closes `in`."
  ^InputStream [in n]
  (let [parts (payload in)]
    (try
      (dotimes [_ n] (dorun (part-pieces parts)))
      (proxy [FilterInputStream] [(SequenceInputStream. (SeqEnumeration. (seq (map stream-of (part-pieces parts)))))]
        (close [] (.close parts)))
      (catch Throwable t
        (.close parts)
        (throw t)))))

(defn store?
  "Whether the first state in the verified backup `in` is that of a key-value store. Closes `in`."
  [in]
  (with-open [state (payload in)]
    (let [start   #(ByteBuffer/wrap (Arrays/copyOf (.readNBytes state 4) 4))
          opening (.order ^ByteBuffer (start) ByteOrder/LITTLE_ENDIAN)]
      (or (has? opening 0 store-magic)
          ;; If it has parts, that was the length of the first head, which the length of a piece follows.
          (try (.skipNBytes state (+ 4 (Integer/toUnsignedLong (.getInt opening 0))))
               (has? (start) 0 store-magic)
               (catch EOFException _ false))))))

(defn stamped
  "`{:stream :bytes}` for the snapshot of `size` bytes in `in`, as a backup taken at `time-ms`. Closing the stream
  closes `in`. Throws like [[checked]] for the header."
  [^InputStream in ^long size ^long time-ms disputed?]
  (let [header      (read-header in)
        ^bytes mark (if disputed? disputed-mark (byte-array 0))
        added       (+ (alength mark) stamp-bytes)
        longer      (-> (buffer (+ (.capacity header) added))
                        (.put (.array header) 0 (- (.capacity header) 4))
                        (.put mark)
                        (.putLong time-ms)
                        (.put ^bytes stamp-mark)
                        (.putInt 12 (+ (.getInt header 12) added)))]
    {:stream (SequenceInputStream. (stream-of (.putInt longer (int (header-checksum longer)))) in)
     :bytes  (+ size added)}))

(defn stamp
  "`{:time-ms :disputed?}` of the backup in `in`, or nil if it has no stamp. Reads only the header, and throws like
  [[checked]]."
  [in]
  (let [header  (read-header in)
        offset  (- (.capacity header) 4 stamp-bytes)
        mark-at (- offset (alength ^bytes disputed-mark))]
    (when (and (<= fixed-bytes offset) (has? header (+ offset 8) stamp-mark))
      {:time-ms   (.getLong header offset)
       :disputed? (and (<= fixed-bytes mark-at) (has? header mark-at disputed-mark))})))
