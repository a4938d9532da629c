(ns quorate.ring.api.tree
  "Lists one level of the key tree. The scan seeks past each folder, so its cost does not depend on the folder's size.

  A *folder* has the `:json` to list and an `:end`, a position after its keys but before all later ones."
  (:require [quorate.impl.futures :refer [done then-compose]]
            [quorate.ring.formats.payloads :as payloads]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.store :as store]
            [quorate.ring.store.scans :as scans]
            [quorate.spi :as spi])
  (:import (java.nio.charset StandardCharsets)
           (java.util Arrays)))

(set! *warn-on-reflection* true)

(def ^:private ^:const batch-min "Keys to read after a seek; doubles while no folder is found." 8)
(def ^:private ^:const page-bytes-max (* 1024 1024))

(defn- padded ^bytes [^bytes prefix ^long n ^long filler]
  (doto (Arrays/copyOf prefix (int (+ (alength prefix) n)))
    (Arrays/fill (alength prefix) (int (+ (alength prefix) n)) (unchecked-byte filler))))

(defn- through-delimiter [^String text ^String delimiter from]
  (let [at (.indexOf text delimiter (int from))]
    (when-not (neg? at)
      (subs text 0 (+ at (.length delimiter))))))

(defn- latin-1 [^bytes octets]
  (String. octets StandardCharsets/ISO_8859_1))

(defn- folder [prefix end text]
  {:prefix prefix, :end end, :json (if text {:prefix text} {:prefix-base64 (values/base64 prefix)})})

(defn- raw-folder
  "A binary key may sort after any `:end`. It is then read, and dropped by [[add]]."
  [from delimiter k]
  (when-let [^String found (through-delimiter (latin-1 k) delimiter from)]
    (let [prefix (.getBytes found StandardCharsets/ISO_8859_1)]
      (folder prefix (padded prefix 8 0xff) (values/text-of prefix)))))

(defn- typed-folder
  "Neither UTF-8 nor an element's tag reaches 0xfe, whereas 0xff would continue the folder's last element."
  [keyspace depth delimiter stored]
  (let [k (spi/decode-key stored), depth (long depth)]
    (when-let [found (cond (string? k)                                 (through-delimiter k delimiter depth)
                           (and (vector? k) (< (inc depth) (count k))) (subvec k 0 (inc depth)))]
      (let [prefix (spi/encode-prefix found)]
        ;; A prefix is its key without the terminating zero.
        (folder prefix (padded prefix 1 0xfe) (if (= :edn keyspace) (spi/key-edn (padded prefix 1 0)) found))))))

(defn- cut
  "`[key n]`, such that the bytes of `key` without the last `n` are those of `x` up to the end of its last text. The
  encoding ends each text and each vector with one byte."
  [x namespace?]
  (cond (and (vector? x) (seq x))                            (let [[end n] (cut (peek x) namespace?)]
                                                               [(conj (pop x) end) (inc (long n))])
        (and (simple-keyword? x) namespace?)                 [(keyword (name x) "") 2]
        (and (or (string? x) (keyword? x)) (not namespace?)) [x 1]
        :else (request/refuse 400 "With incomplete=text, the prefix must end in a string or keyword; with "
                              "incomplete=namespace, in a keyword without a namespace.")))

(defn incomplete-prefix
  "The bytes that all keys begin with in which the last `part` of the EDN `prefix` goes on."
  ^bytes [{:keys [keyspace store]} prefix part]
  (when-not (and (= :edn keyspace) (contains? #{"text" "namespace"} part))
    (request/refuse 400 "incomplete must be text or namespace, and needs keys=edn."))
  (let [[k n]        (cut (payloads/read-edn "prefix" prefix) (= "namespace" part))
        ^bytes whole (spi/encode-key (:kv store) k)]
    (Arrays/copyOf whole (int (- (alength whole) (long n))))))

(defn folder-fn
  "A function from a key under the client's `prefix` to its folder, or to nil if it is listed itself."
  [{:keys [keyspace]} prefix incomplete? delimiter]
  (when (empty? delimiter)
    (request/refuse 400 "delimiter must not be empty; omit it for a flat listing."))
  (if keyspace
    (let [x     (if (and (= :edn keyspace) (seq prefix)) (payloads/read-edn "prefix" prefix) prefix)
          depth (cond (string? x)     (count x)
                      (sequential? x) (cond-> (count x) incomplete? dec)
                      :else           0)]
      (partial typed-folder keyspace depth delimiter))
    (partial raw-folder (alength (request/key-bytes prefix)) (latin-1 (request/key-bytes delimiter)))))

(defn- before? [^bytes a ^bytes b]
  (neg? (Arrays/compareUnsigned a b)))

(defn- later [a b]
  (if (before? a b) b a))

(defn- add [folder-of {:keys [next room size] :as page} {k :key, :as entry}]
  (let [{:keys [end] :as found} (folder-of k)]
    (cond (and found (not (before? next end)))                    (assoc page :next (later next k), :seek? true)
          (or (zero? (long room)) (< page-bytes-max (long size))) (reduced (assoc page :full? true))

          :else (-> (if found (update page :folders conj found) (update page :entries conj entry))
                    (assoc :next  (later k end)
                           :seek? (some? found)
                           :room  (dec (long room))
                           :size  (+ (long size) (count k) (count (when-not found (:value entry)))))))))

(defn- fill [{:keys [store] :as context} prefix folder-of opts page scans-left]
  (then-compose
   (scans/page context prefix opts)
   (fn [{:keys [revision entries next]}]
     (let [page (reduce (partial add folder-of) (update page :revision #(or % revision)) entries)
           seen (update page :next later next)]
       (cond (:full? page)             (done page)
             (nil? next)               (done (dissoc page :next))
             (zero? (long scans-left)) (done seen)
             :else (fill context prefix folder-of
                         (cond-> (assoc opts
                                        :after (:next seen)
                                        :limit (if (:seek? page) batch-min (min 256 (* 2 (long (:limit opts))))))
                           ;; The first scan has brought the only replica involved up to date.
                           (not (store/partitioned? store)) (assoc :consistency :local))
                         seen (dec (long scans-left))))))))

(defn page
  "Like `scans/page`, with `:folders` in place of their keys. The `:revision` is that of the first of several reads."
  [context prefix folder-of {:keys [limit after] :as opts}]
  (fill context prefix folder-of (assoc opts :limit batch-min)
        {:entries [], :folders [], :next after, :room limit, :size 0}
        (min 200 (inc (long limit)))))
