(ns quorate.impl.codec.kv-op
  "What the key-value store's transactions, reads and watches share; their layouts are those of
  `native/store/src/kv/op.rs`. A *coder* converts keys and values to bytes: typed values, or plain byte arrays."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.reloadable :refer [defprotocol-once]])
  (:import (java.nio ByteBuffer)
           (java.util Arrays)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:const typed-space "First byte of every typed key." 1)
(def ^:const raw-space "First byte of every raw key." 2)

(defprotocol-once Coder
  (key-bytes [_ k])
  (prefix-bytes [_ prefix])
  (value-bytes [_ v])
  (key-of [_ bytes])
  (value-of [_ bytes]))

(defn typed-with
  "The coder for typed keys (strings, keywords, other EDN scalars, vectors of them) and values: any EDN value of the
  `types`, [[codec/types]], or byte arrays."
  [types]
  (reify Coder
    (key-bytes [_ k] (keys/encode typed-space k))
    (prefix-bytes [_ prefix] (keys/encode-prefix typed-space prefix))
    (value-bytes [_ v] (codec/encode types v))
    (key-of [_ bytes] (keys/decode bytes))
    ;; The engine has no value for a declared prefix.
    (value-of [_ bytes] (when (pos? (alength ^bytes bytes)) (codec/decode types bytes)))))

(def typed
  "[[typed-with]] the plain types."
  (typed-with (codec/types nil)))

(defn- check-bytes ^bytes [what x]
  (if (bytes? x)
    x
    (throw (errors/error :raft/invalid (str "A raw " what " must be a byte array, not " (pr-str (class x)) ".")))))

(defn check-raw-length
  "Refuses a raw key that is not even worth copying. The engine checks the exact limit."
  [^long length]
  (when (> length abi/entry-bytes-max)
    (throw (errors/error :raft/invalid (str "A raw key has fewer than " abi/key-bytes-max " bytes, not " length ".")))))

(defn- in-raw-space ^bytes [^bytes k]
  (check-raw-length (alength k))
  (let [out (byte-array (inc (alength k)))]
    (aset out 0 (unchecked-byte raw-space))
    (System/arraycopy k 0 out 1 (alength k))
    out))

(def raw
  "The coder for keys and values that are byte arrays."
  (reify Coder
    (key-bytes [_ k] (in-raw-space (check-bytes "key" k)))
    (prefix-bytes [_ prefix] (in-raw-space (if (nil? prefix) (byte-array 0) (check-bytes "prefix" prefix))))
    (value-bytes [_ v] (check-bytes "value" v))
    (key-of [_ bytes] (Arrays/copyOfRange ^bytes bytes 1 (alength ^bytes bytes)))
    (value-of [_ bytes] bytes)))

(def encoded
  "The coder for keys and values that are already encoded."
  (reify Coder
    (key-bytes [_ k] k)
    (prefix-bytes [_ prefix] prefix)
    (value-bytes [_ v] v)
    (key-of [_ bytes] bytes)
    (value-of [_ bytes] bytes)))

(defn value-at
  "[[value-of]] `bytes`, the value of the key `k`. A failure has that `:key`, and `data`."
  [coder k bytes data]
  (try
    (value-of coder bytes)
    (catch clojure.lang.ExceptionInfo e
      (throw (errors/undecodable e k data)))))

(defn decoded-entry
  "Decodes the `:key` and `:value` of an `entry` that was read with [[encoded]]."
  [coder entry]
  (let [k (key-of coder (:key entry))]
    (assoc entry :key k, :value (value-at coder k (:value entry) nil))))

(defn flag [^ByteBuffer in]
  (not (zero? (.get in))))

(defn found
  "A key's value with its revisions, nil if it does not exist."
  [coder ^ByteBuffer in]
  (when (flag in)
    (let [created (.getLong in)
          changed (.getLong in)]
      {:value (value-of coder (wire/take-blob in)), :create-revision created, :mod-revision changed})))

(defn after-prefix
  "The smallest bytes greater than all that begin with `prefix`, whose first byte is a space."
  ^bytes [^bytes prefix]
  (let [last-byte (long (loop [i (dec (alength prefix))]
                          (if (= -1 (aget prefix i)) (recur (dec i)) i)))
        out       (Arrays/copyOf prefix (int (inc last-byte)))]
    (aset out last-byte (unchecked-byte (inc (aget out last-byte))))
    out))

(defn others
  "The engine compares bytes, so what it finds below `prefix` includes keys that do not begin with it. Returns what
  exactly those begin with, see [[keys/others]]; nil if there can be none. They are the last in the order of the keys."
  ^bytes [coder prefix]
  (let [^bytes encoded (prefix-bytes coder prefix)]
    (when (= typed-space (aget encoded 0))
      (keys/others encoded))))

(defn begins-with?
  "True if the bytes `k` begin with the bytes `beginning`."
  [^bytes k ^bytes beginning]
  (let [n (alength beginning)]
    (and (<= n (alength k))
         (Arrays/equals k 0 n beginning 0 n))))

(defn key-range
  "The range of the keys that begin with `prefix`, from the key `:from` on and before the key `:to`, if they are given:
  two byte arrays."
  [coder prefix {:keys [from to] :as opts}]
  (let [^bytes start (prefix-bytes coder prefix)
        ^bytes end   (or (others coder prefix) (after-prefix start))
        ^bytes from  (if (contains? opts :from) (key-bytes coder from) start)
        ^bytes to    (if (contains? opts :to) (key-bytes coder to) end)]
    [(if (pos? (Arrays/compareUnsigned from start)) from start)
     (if (neg? (Arrays/compareUnsigned to end)) to end)]))
