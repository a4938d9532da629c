(ns quorate.impl.locks.entries
  "How locks are stored. Every holder and waiter has an ephemeral key `[:quorate.locks/line name uuid]`, whose creation
  revision is both its position in the wait queue and its fencing token. All releases share this layout.

  In memory, keys and lock names are identified by their encoding, as Latin-1 strings: names that are the same key in
  the store are then the same lock."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.queue-keys :as queue-keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.node :as node]
            [quorate.impl.reloadable :refer [defrecord-once]])
  (:import (java.nio ByteBuffer)
           (java.nio.charset StandardCharsets)
           (java.util UUID)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def root "The prefix of all locks' keys." (keys/encode-prefix kv-op/typed-space [:quorate.locks/line]))

(def ^:private ^:const page-size "Keys read per request." 1000)

(def ^:private ^:const uuid-tag 0x24)
(def ^:private ^:const suffix-bytes "The UUID with its tag, and the end of the vector." 18)

(def encoded
  "The coder for keys and values that are already encoded."
  kv-op/encoded)

(defn- root-length ^long []
  (alength ^bytes root))

(defn- id-from [^bytes bytes ^long from]
  (String. bytes (int from) (int (- (alength bytes) from)) StandardCharsets/ISO_8859_1))

(defn lock-id
  "The id of the lock `lock-name`. Throws ex-info `:raft/unreadable` if the name cannot be a key."
  [lock-name]
  (let [^String id (id-from (keys/encode-prefix kv-op/typed-space [lock-name]) 2)
        limit      (- abi/key-bytes-max (root-length) suffix-bytes)]
    (when (< limit (.length id))
      (throw (errors/error :raft/unreadable (str "A lock's name has at most " limit " bytes; use a shorter one.")
                           {:limit limit})))
    id))

(defn internal?
  "True for the lock of a log reader, which users neither list nor hear about."
  [lock-name]
  (and (vector? lock-name) (= (queue-keys/reader) (take 1 lock-name))))

(defn- prefix-buffer ^ByteBuffer [^String lock-id spare]
  (-> (ByteBuffer/allocate (+ (root-length) (.length lock-id) (long spare)))
      (.put ^bytes root)
      (.put (.getBytes lock-id StandardCharsets/ISO_8859_1))
      (.put (byte uuid-tag))))

(defn prefix
  "The prefix of exactly this lock's keys."
  ^bytes [lock-id]
  (.array (prefix-buffer lock-id 1)))

(defn key-bytes ^bytes [lock-id ^UUID uuid]
  (-> (prefix-buffer lock-id suffix-bytes)
      (.putLong (.getMostSignificantBits uuid))
      (.putLong (.getLeastSignificantBits uuid))
      (.array)))

(defn key-id
  "The id of the key `k` below [[root]], or nil if no lock could have written it."
  [^bytes k]
  (let [suffix (- (alength k) suffix-bytes)]
    (when (and (< (root-length) suffix) (== uuid-tag (aget k suffix)))
      (id-from k (root-length)))))

(defn lock-of
  "The id of the lock that the key `id` belongs to."
  [^String id]
  (.substring id 0 (- (.length id) suffix-bytes)))

;; `value` is encoded.
(defrecord-once Entry [token value])

(defn entry
  "The Entry for a scanned key, or nil if it is not a lock's."
  [{:keys [key create-revision value]}]
  (when (key-id key)
    (->Entry create-revision value)))

(defn stamped
  "The encoded `value` with the time and the caller's `permits`, in the header of [[codec/numbers]], which decoding
  skips. The engine reads the permits; see `kv/lock_keys.rs`."
  ^bytes [election? permits value]
  (-> (wire/sink) (wire/u8! codec/format-numbered) (wire/u32! 0) (wire/u64! (System/currentTimeMillis))
      (wire/u64! (if election? 1 0)) (wire/u64! permits) (wire/raw! value) wire/built))

(defn permits
  "The permits of a [[stamped]] value. Nil if its writer, a process of release 0.6.0 or earlier, did not record them."
  [value]
  (when-let [n (nth (codec/numbers value) 3 nil)]
    (when (pos? (long n)) n)))

(defn election?
  "True if the [[stamped]] `value` is a candidate's, which holds its lock for as long as it can."
  [value]
  (= 1 (nth (codec/numbers value) 2 nil)))

(defn since-ms
  "The time of a [[stamped]] value, or nil."
  [value]
  (second (codec/numbers value)))

(defn value-bytes
  "Encodes this node's entry. `:election?` and the time are stored only for inspection."
  [store {:keys [note permits election?] :or {permits 1}}]
  (stamped election? permits
           (kv-op/value-bytes (:quorate.kv/coder store)
                              (cond-> {:server (:this-server (:quorate.raft/runtime store)), :note note}
                                (not= 1 permits) (assoc :permits permits)))))

(defn describe
  "Decodes `entry` to `{:server :note :token}`, with `:permits` for a semaphore, or to `{:undecodable :token}`."
  [store {:keys [token value]}]
  (try
    (assoc (kv-op/value-of (:quorate.kv/coder store) value) :token token)
    (catch Exception e
      {:token token, :undecodable (or (ex-message e) (str e))})))

(defn scan
  "Returns a future of the encoded page below `prefix`. `opts`: `:after`, `:keys-only?`, `:consistency`, `:timeout-ms`."
  [rt prefix opts]
  (node/request! rt abi/kind-read :scan
                 (read/scan-request encoded (node/consistency-of opts) prefix (assoc opts :limit page-size))
                 (node/timeout-of rt opts)
                 (fn [payload] (read/scan-answer encoded (:keys-only? opts) payload))))
