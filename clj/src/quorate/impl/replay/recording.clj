(ns quorate.impl.replay.recording
  "The recording file format: entries, with hashes of the reducer's results and states.

      file  := \"quorrec\" · format u8 · the rest, compressed with gzip, whose checksum detects corruption
      rest  := from u64 · state length u64 · the state before the entry `from`, as in a snapshot · item*
      item  := 1 u8 · index u64 · term u64 · time_ms u64 · seed u64 · node u64 · incarnation u64 · sequence u64
               · body length u32 · body · hash of the result u64
               · with state u8 · if that is 1, hash of the state after it u64
             | 2 u8 · machine version u32, of the entries that follow
             | 3 u8 · machine version u32, of the first state
             | 0 u8, the end

  The format is 1, or 6, like the data format that brought them, if there are machine versions.

  Numbers are big-endian. State hashes are skipped when they would take longer than applying the entries, except for
  the first and the last entry."
  (:require [clojure.java.io :as io]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.replay.versions :as versions])
  (:import (java.io BufferedInputStream BufferedOutputStream DataInputStream DataOutputStream EOFException File
                    FileInputStream FileOutputStream
                    OutputStream)
           (java.nio ByteBuffer)
           (java.nio.charset StandardCharsets)
           (java.nio.file CopyOption Files StandardCopyOption)
           (java.util.zip GZIPInputStream GZIPOutputStream ZipException)
           (quorate.impl Span)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^"[B" magic (.getBytes "quorrec" StandardCharsets/US_ASCII))
(def ^:private ^:const plain-format 1)
(def ^:private ^:const versioned-format 6)
(def ^:private ^:const item-entry 1)
(def ^:private ^:const item-version 2)
(def ^:private ^:const item-first-version 3)
(def ^:private ^:const buffer-bytes 65536)

(defn rules
  "The parts of `config` that [[digests/result-hash]] and [[versions/prepare!]] need."
  [{:keys [writers machine-version] :as config}]
  {:types (codec/machine-types config), :writers writers, :machine-version machine-version})

;; ----------------------------------------------------------------------------------------------------- comparing

(defn pacer
  "Returns a throttle: a function that calls `(hash-state)`, or returns nil if hashing has already used more than half
  of the elapsed time."
  []
  (let [began (System/nanoTime)
        spent (volatile! 0)]
    (fn [hash-state]
      (let [now (System/nanoTime)]
        (when (<= (* 2 (long @spent)) (- now began))
          (let [found (hash-state)]
            (vreset! spent (+ (long @spent) (- (System/nanoTime) now)))
            found))))))

;; ------------------------------------------------------------------------------------------------------- writing

(defn- write-item!
  "Writes an entry's item, up to the part that [[write-state-hash!]] adds."
  [^DataOutputStream out ^Entry e result-hash]
  (let [^Span body (.-body e)
        size       (- (.to body) (.from body))]
    (.writeByte out item-entry)
    (run! #(.writeLong out (long %))
          [(.-index e) (.-term e) (.-time_ms e) (.-seed e) (.-node e) (.-incarnation e) (.-sequence e)])
    (.writeInt out size)
    (.write out ^bytes (.bytes body) (.from body) size)
    (.writeLong out (long result-hash))))

(defn- write-state-hash! [^DataOutputStream out state-hash]
  (.writeByte out (if state-hash 1 0))
  (when state-hash
    (.writeLong out (long state-hash))))

(defn- write-version! [^DataOutputStream out item version]
  (.writeByte out (int item))
  (.writeInt out (int version)))

(defn- write-state! [^DataOutputStream out types state]
  (let [file (File/createTempFile "quorate" ".state")]
    (try
      (codec/write-file! types state file)
      (.writeLong out (.length file))
      (io/copy file out)
      (finally
        (.delete file)))))

(defn- write-all!
  "Applies `entries` to `m` and records them. Returns `[count last-index]`."
  [^DataOutputStream out from {:keys [types writers] :as rules} m entries]
  (.writeLong out (long from))
  (write-state! out types (machine/current m))
  (when (pos? (long (machine/version m)))
    (write-version! out item-first-version (machine/version m)))
  (let [paced      (pacer)
        state-hash (fn [] (digests/state-hash (machine/current m) writers (machine/version m)))
        found      (reduce (fn [[n previous] [^Entry e version]]
                             ;; Only now is it known that the previous entry was not the last.
                             (when previous
                               (write-state-hash! out (paced state-hash)))
                             (when (not= version (machine/version m))
                               (versions/prepare! m rules (.-index e) version)
                               (write-version! out item-version version))
                             (let [result (machine/step! m e)]
                               (write-item! out e (digests/result-hash (assoc rules :version version) result))
                               [(inc (long n)) (.-index e)]))
                           [0 nil]
                           entries)]
    (when (second found)
      (write-state-hash! out (state-hash)))
    (.writeByte out 0)
    found))

(defn write!
  "Atomically writes a recording to `file`: the state of `m`, then `entries`, starting at index `from`. Returns
  `[count last-index]`. Throws IOException and any error from reading the entries."
  [file from rules m entries]
  (let [target  (.toPath (io/file file))
        partial (io/file (str file ".tmp"))]
    (try
      (let [found (with-open [raw (FileOutputStream. partial)]
                    (.write raw magic)
                    (.write raw (int plain-format))
                    (let [zipped (GZIPOutputStream. raw (int buffer-bytes))
                          out    (DataOutputStream. (BufferedOutputStream. zipped buffer-bytes))
                          found  (write-all! out from rules m entries)]
                      (.flush out)
                      (.finish zipped)
                      (when (pos? (long (machine/version m)))
                        (.write (.getChannel raw) (ByteBuffer/wrap (byte-array [versioned-format])) (alength magic)))
                      (.force (.getChannel raw) true)
                      found))]
        (Files/move (.toPath partial) target
                    (into-array CopyOption [StandardCopyOption/REPLACE_EXISTING StandardCopyOption/ATOMIC_MOVE]))
        found)
      (finally
        (.delete partial)))))

;; ------------------------------------------------------------------------------------------------------- reading

(defn- damaged [file]
  (errors/error :raft/corrupt (str "The recording " file " is damaged or truncated. Record it again.")
                {:file (str file)}))

(defn- check-head! [^FileInputStream raw file]
  (let [head (byte-array (alength magic))]
    (when-not (and (= (alength magic) (.read raw head)) (java.util.Arrays/equals head magic))
      (throw (errors/error :raft/invalid (str file " is not a quorate.replay recording.") {:file (str file)})))
    (let [found (.read raw)]
      (when-not (or (<= found plain-format) (== found versioned-format))
        (throw (errors/error :raft/refused
                             (str "The recording " file " has format " found
                                  ", which this version of Quorate cannot read; upgrade Quorate.")
                             {:file (str file)}))))))

(defn- read-state [^DataInputStream in types]
  (let [file (File/createTempFile "quorate" ".state")]
    (try
      (with-open [out (FileOutputStream. file)]
        (let [part (byte-array buffer-bytes)]
          (loop [left (.readLong in)]
            (when (pos? left)
              (let [n (.read in part 0 (int (min left (long buffer-bytes))))]
                (when (neg? n)
                  (throw (EOFException.)))
                (.write out part 0 n)
                (recur (- left n)))))))
      (codec/read-file types file)
      (finally
        (.delete file)))))

(defn- read-entry [^DataInputStream in]
  (let [[index term time-ms seed node incarnation number] (vec (repeatedly 7 #(.readLong in)))
        size (.readInt in)
        _    (when (or (neg? size) (> size abi/entry-bytes-max))
               (throw (EOFException.)))
        body (byte-array size)]
    (.readFully in body)
    {:entry       (Entry. index term time-ms seed false node incarnation number (Span. body 0 size))
     :result-hash (.readLong in)
     :state-hash  (when (= 1 (.readByte in)) (.readLong in))}))

(defn- read-item
  "`{:entry :result-hash :state-hash}`, or nil at the end. It has `:version` if that changes with the entry. The first
  item may be `{:first-version n}`."
  [^DataInputStream in]
  (condp == (long (.readByte in))
    item-entry         (read-entry in)
    item-first-version {:first-version (long (.readInt in))}
    item-version       (let [version (long (.readInt in))]
                         (when-not (== item-entry (.readByte in))
                           (throw (EOFException.)))
                         (assoc (read-entry in) :version version))
    nil))

(defn reading
  "Calls `(f state next-item)` with the recording's initial state and a function that returns the next item; see
  [[read-item]]. Throws IOException, or ex-info `:raft/invalid` if the file is not a recording, `:raft/refused` if its
  format is newer, or `:raft/corrupt`."
  [file types f]
  (with-open [raw (FileInputStream. (io/file file))]
    (check-head! raw file)
    (try
      (let [in (DataInputStream. (BufferedInputStream. (GZIPInputStream. raw (int buffer-bytes)) buffer-bytes))]
        (try
          (.readLong in)
          (f (read-state in types) (fn [] (read-item in)))
          ;; GZIPInputStream verifies its checksum only at EOF. Corruption takes precedence over any earlier result or
          ;; error.
          (finally
            (.transferTo in (OutputStream/nullOutputStream)))))
      (catch EOFException _ (throw (damaged file)))
      (catch ZipException _ (throw (damaged file))))))
