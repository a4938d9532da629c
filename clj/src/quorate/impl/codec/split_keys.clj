(ns quorate.impl.codec.split-keys
  "Converts split keys, the boundaries between partitions, between user keys and the engine's hex encoding."
  (:require [clojure.string :as str]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.wire :as wire])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays HexFormat List)))

(set! *warn-on-reflection* true)

(defn hex
  "Encodes `stored` as hex, which preserves the sort order."
  [^bytes stored]
  (.formatHex (HexFormat/of) stored))

(defn stored
  "The inverse of [[hex]]."
  ^bytes [^String text]
  (.parseHex (HexFormat/of) text))

(def everywhere
  "Prefixes of the unpartitioned keys, which are replicated to every server: vectors starting with a keyword in the
  namespace `quorate` or `quorate.*` (locks, queues and logs), and raw keys starting with `_` (the HTTP server). Stores
  persist this list, so it must not change."
  ["0130210271756f7261746500" "0130210271756f726174652e" "025f"])

(defn everywhere?
  "True if the hex key `text` is replicated to every server."
  [text]
  (boolean (some #(str/starts-with? text %) everywhere)))

(def internal-prefix "See [[internal?]]." (stored (second everywhere)))

(defn internal?
  "True if the encoded key or prefix `k` belongs to a lock, queue or log."
  [k]
  (kv-op/begins-with? k internal-prefix))

(defn typed
  "Encodes `k` as a split key. A string or vector sorts before all keys it is a prefix of. Throws ex-info
  `:raft/unreadable`."
  [k]
  (hex (if (or (string? k) (sequential? k) (instance? List k))
         (kv-op/prefix-bytes kv-op/typed k)
         (kv-op/key-bytes kv-op/typed k))))

(defn raw
  "Encodes the raw key `k`, a byte array or string, as a split key."
  [k]
  (hex (kv-op/key-bytes kv-op/raw (if (string? k) (wire/utf-8 k) k))))

;; ----------------------------------------------------------------------------------------------------- reading

(defn- raw-key [^bytes k]
  (let [text (String. k StandardCharsets/UTF_8)]
    (if (Arrays/equals k (wire/utf-8 text)) text k)))

(defn raw?
  "True if the hex key `text` is a raw one."
  [text]
  (str/starts-with? text "02"))

(defn- decoded [text]
  (if (raw? text)
    (raw-key (stored (subs text 2)))
    (try
      ;; A prefix lacks the terminating zero; after a complete key, the extra zero is ignored.
      (keys/decode (stored (str text "00")))
      (catch clojure.lang.ExceptionInfo _ nil))))

(def hidden "Stands for a key that the reader may not see. nil would mean that a range is unbounded." "<hidden>")
(def ^:dynamic *visible?* "Whether the current reader may see a stored key." any?)

(defn readable
  "Decodes a hex key or prefix, or returns nil if it is neither. A raw key becomes a string if it is valid UTF-8."
  [text]
  (if (*visible?* (stored text)) (decoded text) hidden))

(defn masked
  "An engine `message` with [[hidden]] for the keys that are not `visible?`."
  [message visible?]
  (str/replace message #"#x((?:[0-9a-f]{2})+)" (fn [[literal text]] (if (visible? (stored text)) literal hidden))))

(defn display
  "The hex key or prefix `text` as a message shows it."
  [text]
  ;; The prefix of a lock's or queue's keys ends with the tag of the next element.
  (let [k (if-some [k (readable text)] k (readable (str/replace text #"(?:21|24)$" "")))]
    (if (bytes? k)
      (str "0x" (hex k))
      (pr-str k))))

(defn in-words
  "Fills in the keys of an engine `message`. The engine cannot decode keys, so it writes each as `#x` and its hex."
  [message]
  (str/replace message #"#x((?:[0-9a-f]{2})*)" (comp display second)))

(defn- internal-boundary? [split-key]
  (some #(or (= split-key %) (= split-key (hex (kv-op/after-prefix (stored %))))) everywhere))

(defn crossing
  "The `:raft/cross-partition` error for the keys or prefixes `named`, which `split-key` separates or cuts; all are in
  hex. It has the `message`, unless the split key is an internal one, which users do not know."
  [message named split-key]
  (let [data {:keys (mapv readable named)}]
    (if (internal-boundary? split-key)
      (errors/error :raft/cross-partition
                    (str "The keys with " (str/join " and " (map pr-str (:keys data)))
                         " are not all in one partition, so nothing was done: "
                         "use one partition at a time.")
                    data)
      (errors/error :raft/cross-partition message (assoc data :border (readable split-key))))))
