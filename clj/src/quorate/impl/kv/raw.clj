(ns quorate.impl.kv.raw
  "The coder of `quorate.kv/raw`."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays)))

(set! *warn-on-reflection* true)

(defn- text [^bytes utf-8]
  (String. utf-8 StandardCharsets/UTF_8))

(defn- as-bytes [k]
  (let [encoded (when (string? k)
                  (kv-op/check-raw-length (count k))
                  (wire/utf-8 k))]
    (cond
      (bytes? k)                         k
      ;; An unpaired surrogate would be written as "?", which is another key.
      (and encoded (= k (text encoded))) encoded
      :else (throw (errors/error :raft/invalid (str "A raw key must be a valid Unicode string or a byte array, not "
                                                    (errors/brief k) ". Use the store itself for typed keys."))))))

(def coder
  "Keys are strings, or byte arrays if they are not valid UTF-8. Values are byte arrays."
  (reify kv-op/Coder
    (key-bytes [_ k] (kv-op/key-bytes kv-op/raw (as-bytes k)))
    (prefix-bytes [_ prefix] (kv-op/prefix-bytes kv-op/raw (some-> prefix as-bytes)))
    (value-bytes [_ v] (kv-op/value-bytes kv-op/raw v))
    (key-of [_ stored]
      (let [^bytes k (kv-op/key-of kv-op/raw stored)
            decoded  (text k)]
        (if (Arrays/equals k (wire/utf-8 decoded)) decoded k)))
    (value-of [_ stored] stored)))
