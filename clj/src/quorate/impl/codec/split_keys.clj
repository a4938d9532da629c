(ns quorate.impl.codec.split-keys
  "The borders between partitions as the engine has them, stored keys in hex, and as users write and read them."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays HexFormat List)))

(set! *warn-on-reflection* true)

(defn hex
  "The bytes `stored` in hex. Such texts sort as the bytes do."
  [^bytes stored]
  (.formatHex (HexFormat/of) stored))

(defn stored
  "The bytes of a [[hex]]."
  ^bytes [^String text]
  (.parseHex (HexFormat/of) text))

(def everywhere
  "The prefixes of the keys that are in no partition but on every server: vectors that begin with a keyword of the namespace `quorate` or
  `quorate.*`, which locks, queues and logs use, and raw keys that begin with `_`, the HTTP server's. Stores keep this list: it cannot change."
  ["0130210271756f7261746500" "0130210271756f726174652e" "025f"])

(defn everywhere?
  "Whether the key with the [[hex]] `text` is on every server."
  [text]
  (boolean (some #(str/starts-with? text %) everywhere)))

(defn typed
  "The border at the key `k`. That of a string or a vector is before all keys that begin with it. Throws ex-info `:raft/unreadable`."
  [k]
  (hex (if (or (string? k) (sequential? k) (instance? List k))
         (kv-op/prefix-bytes kv-op/typed k)
         (kv-op/key-bytes kv-op/typed k))))

(defn raw
  "The border at the raw key `k`, a byte array or a string."
  [k]
  (hex (kv-op/key-bytes kv-op/raw (if (string? k) (wire/utf-8 k) k))))

;; ----------------------------------------------------------------------------------------------------- reading

(defn- raw-key [^bytes k]
  (let [text (String. k StandardCharsets/UTF_8)]
    (if (Arrays/equals k (wire/utf-8 text)) text k)))

(defn readable
  "The key or prefix with the [[hex]] `text`; a raw one is a string if it is UTF-8. nil if it is neither."
  [text]
  (if (str/starts-with? text "02")
    (raw-key (stored (subs text 2)))
    (try
      ;; A prefix lacks the zero at its end; after a whole key, that is not read.
      (keys/decode (stored (str text "00")))
      (catch clojure.lang.ExceptionInfo _ nil))))

(defn- shown [text]
  (let [k (readable text)]
    (if (bytes? k)
      (str "0x" (hex k))
      (pr-str k))))

(def ^:private key-in-message #"(border )?#x((?:[0-9a-f]{2})*)")

(defn in-words
  "The engine's `message` with readable keys."
  [message]
  (str/replace message key-in-message (fn [[_ before text]] (str before (shown text)))))

(defn- around-own? [border]
  (some #(or (= border %) (= border (hex (kv-op/after-prefix (stored %))))) everywhere))

(defn- apart
  "The ex-info `:raft/cross-partition` for a transaction with `own`, a key that is on every server, and `other`, one in a partition; both in hex."
  [own other]
  (let [k    (readable own)
        what (case (when (vector? k) (namespace (first k)))
               "quorate.locks"  "a lock (:while)"
               "quorate.queues" "a queue or log"
               (shown own))]
    (errors/error :raft/cross-partition
                  (str (shown other) " is in a partition and " what " is in none, so nothing was done: use them separately"
                       (when (vector? k) ", or keep the data below [:quorate/everywhere]") ".")
                  {:keys (mapv readable (sort [own other]))})))

(defn crossing
  "The ex-info `:raft/cross-partition` for a `message` like the engine's, with the `:keys` and the `:border` that it names as `#x` and hex."
  [message]
  (let [found  (re-seq key-in-message message)
        named  (map peek (remove second found))
        border (some-> (first (filter second found)) peek)
        data   {:keys (mapv readable named)}
        {[own] true, [other] false} (group-by everywhere? named)]
    (cond
      (and own other)
      (apart own other)

      (around-own? border)
      (errors/error :raft/cross-partition
                    (str "The keys with " (str/join " and " (map pr-str (:keys data))) " are not all in one partition, so nothing was done: "
                         "use one partition at a time.")
                    data)

      :else
      (errors/error :raft/cross-partition (in-words message) (assoc data :border (some-> border readable))))))
