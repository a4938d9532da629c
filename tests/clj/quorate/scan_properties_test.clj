(ns quorate.scan-properties-test
  "Scans of both storage engines against a sorted map, over every type of key. QUORATE_SCAN_SEED sets the seed."
  (:require [clojure.test :refer [deftest is testing]]
            [clojure.test.check.generators :as gen]
            [quorate.clusters :as clusters]
            [quorate.impl.codec.keys :as keys]
            [quorate.jdk-values :as jdk-values]
            [quorate.kv :as kv])
  (:import (java.time Instant)
           (java.util Arrays Date UUID)))

(set! *warn-on-reflection* true)

(def ^:private seed (parse-long (or (System/getenv "QUORATE_SCAN_SEED") "1")))

(def ^:private near-zero
  "Small negative numbers are encoded with runs of ff, and small positive ones with runs of 00."
  (gen/choose -20 20))

(def ^:private scalars
  (gen/one-of [near-zero gen/large-integer gen/size-bounded-bigint gen/ratio
               (gen/fmap #(.shiftLeft (biginteger %) 64) near-zero)
               (gen/fmap double near-zero)
               (gen/double* {:NaN? false})
               (gen/fmap #(BigDecimal/valueOf (long (first %)) (int (second %))) (gen/tuple near-zero near-zero))
               (gen/fmap #(Date. (long %)) near-zero)
               (gen/fmap #(Instant/ofEpochSecond %) near-zero)
               (gen/fmap #(UUID. % (- (long %))) near-zero)
               (gen/fmap #(byte-array (mapcat (partial apply repeat) %))
                         (gen/vector (gen/tuple (gen/choose 1 6) (gen/elements [0 1 -2 -1])) 0 3))
               (gen/fmap #(apply str %) (gen/vector (gen/elements ["\u0000" "a" "ÿ" "\ud83d\ude00"]) 0 6))
               (gen/fmap char (gen/elements [0 97 255 65535]))
               (gen/elements [nil true false])
               gen/keyword gen/keyword-ns gen/symbol gen/symbol-ns gen/uuid jdk-values/sampled]))

(def ^:private key-groups
  "A key, and up to 20 others that begin alike, as in an index."
  (gen/let [stem (gen/one-of [scalars scalars scalars (gen/vector scalars 0 3)])
            ids  (gen/choose 0 20)]
    (cons stem (for [id (range ids)] [:index stem id]))))

(defn- encoded ^bytes [k]
  (keys/encode 1 k))

(defn- by-bytes [^bytes a ^bytes b]
  (Arrays/compareUnsigned a b))

(defn- queries
  "Prefixes and options, with bounds from `ks`."
  [ks]
  (gen/let [prefix   (gen/elements [nil [:index]])
            bounds   (gen/vector (gen/elements (filter #(if prefix (vector? %) (some? %)) ks)) 2)
            given    (gen/elements [[] [:from] [:to] [:from :to]])
            reverse? gen/boolean
            limit    (gen/elements [1 2 40 700])]
    (let [[from to] (sort-by encoded by-bytes bounds)]
      [prefix (assoc (select-keys {:from from, :to to} given) :reverse? reverse?) limit])))

(defn- expected
  "The `model` maps encoded keys to `[key value]`."
  [model prefix {:keys [from to reverse?]} limit]
  (let [[from to] (map #(some-> % encoded) [from to])]
    (->> (if reverse? (rseq model) (seq model))
         (filter (fn [[bytes [k]]]
                   (and (or (nil? prefix) (and (vector? k) (= :index (first k))))
                        (or (nil? from) (<= (long (by-bytes from bytes)) 0))
                        (or (nil? to) (neg? (long (by-bytes bytes to)))))))
         (take limit)
         (map (fn [[bytes [_ v]]] [(vec bytes) v])))))

(defn- found [store prefix opts limit]
  (into [] (comp (take limit) (map (juxt (comp vec encoded :key) :value))) (kv/entries store prefix opts)))

(defn- write!
  "Puts the keys `puts` with the value `v`, deletes `deletes`, and returns the new `model`."
  [store model puts v deletes]
  (doseq [writes (partition-all 200 (concat (for [k puts] [:put k v]) (for [k deletes] [:delete k])))]
    (kv/txn!! store {:then writes}))
  (reduce dissoc (into model (for [k puts] [(encoded k) [k v]])) (map encoded deletes)))

(defn- open [directory storage]
  (kv/open {:this-server "a", :servers ["a"], :log-directory directory, :storage storage, :log-level :error
            :log-bytes clusters/log-bytes, :default-command-timeout 60000}))

(defn- check! [store model ks round]
  (doseq [[prefix opts limit] (into [[nil {} Long/MAX_VALUE] [nil {:reverse? true} Long/MAX_VALUE]]
                                    (gen/generate (gen/vector (queries ks) 15) 10 (+ (long seed) (long round))))]
    (is (true? (= (expected model prefix opts limit) (found store prefix opts limit))) (pr-str prefix opts limit))))

;; sled's reverse iterator panicked at a leaf boundary after four ff bytes, as in negative doubles.
(deftest scans-match-a-sorted-map
  (doseq [storage [:sled :fjall]]
    (testing (str storage " with QUORATE_SCAN_SEED=" seed)
      (clusters/with-directory
       (fn [directory]
         (reduce (fn [model round]
                   (let [puts    (apply concat (gen/generate (gen/vector key-groups 150) 10
                                                             (+ (* 100 (long seed)) (long round))))
                         earlier (map first (vals model))
                         deletes (concat (take-nth 7 earlier) (apply concat (partition 60 300 earlier)))
                         ks      (concat puts earlier)
                         model   (with-open [^java.io.Closeable store (open directory storage)]
                                   (doto (write! store model puts round deletes)
                                     (as-> model (check! store model ks round))))]
                     ;; After a restart, nothing is in the write buffer: all keys come from the engine.
                     (with-open [^java.io.Closeable store (open directory storage)]
                       (check! store model ks round))
                     model))
                 (sorted-map-by by-bytes)
                 (range 2)))))))

(deftest a-reverse-scan-crosses-the-leaf-boundaries-of-deleted-keys
  (clusters/with-directory
   (fn [directory]
     (let [ks      (for [degrees (range -30 0), id (range 20)] [:index (double degrees) id])
           kept    [[:index -99.5] [:index 1.5]]
           change! (fn [puts deletes]
                     (with-open [^java.io.Closeable store (open directory :sled)]
                       (write! store (sorted-map-by by-bytes) puts 0 deletes)))
           scan    (fn []
                     (with-open [^java.io.Closeable store (open directory :sled)]
                       (into [] (map :key) (kv/entries store [:index] {:reverse? true}))))]
       (change! ks nil)
       (is (= (reverse ks) (scan)))
       (change! kept ks)
       (is (= (reverse kept) (scan)))))))
