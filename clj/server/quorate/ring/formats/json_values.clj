(ns quorate.ring.formats.json-values
  "Converts between JSON and the values of JVM programs, for `?format=json`.
  docs/reference/http-details.md defines the mapping."
  (:require [clojure.string :as str]
            [quorate.common.text :refer [lower]]
            [quorate.ring.formats.expansion :as expansion]
            [quorate.ring.formats.values :as values]
            [quorate.ring.http.request :as request]
            [quorate.ring.json :as json]
            [quorate.spi :as spi])
  (:import (clojure.lang ExceptionInfo)
           (java.net URI)
           (java.time ZoneId)
           (java.time.temporal TemporalAccessor TemporalAmount)
           (java.util Date)
           (quorate.impl UnknownRecord)
           (tools.jackson.core JsonParser)))

(set! *warn-on-reflection* true)

;; --- from JSON

(def ^:private field-name #"(?:[a-z][\w.-]*+/)?[a-z][\w-]*+\??")
(def ^:private one-spelling "unit_price, unit-price or unitPrice." #"[a-z\d._?]++|[a-z\d.?-]++|[a-zA-Z\d?]++")
(def ^:private keyword-name #"(?:[\p{L}_][\p{L}\d_.-]*+/)?[\p{L}_][\p{L}\d_.*+!?<>=-]*+")
(def ^:private decimal #"-?\d{1,1000}(?:\.\d{1,1000})?(?:[eE][+-]?\d{1,3})?")
(def ^:private uuid #"\p{XDigit}{8}(?:-\p{XDigit}{4}){3}-\p{XDigit}{12}")

(def ^:private parsers
  "For each type that is sent as `{\"$type\": text}`, a function that returns nil or throws if the text is invalid."
  (into {"$keyword" #(some-> (re-matches keyword-name %) keyword)
         "$decimal" #(some-> (re-matches decimal %) bigdec)
         "$uuid"    #(some-> (re-matches uuid %) parse-uuid)}
        (for [[tag parse] spi/edn-readers
              :when (not (#{"char" "date" "queue" "sorted-map" "sorted-set"} (name tag)))]
          [(str "$" (name tag)) parse])))

(defn- invalid [tag content]
  (request/refuse 400 (json/shown content) " is not a valid " tag "; see the JSON mapping in docs/http-api.md."))

(defn- parsed [tag text]
  (or (when (string? text)
        (try ((parsers tag) text)
             (catch Exception _ (invalid tag text))))
      (invalid tag text)))

(defn- field-key
  "Spells a name as `Codec.record` spells a component's. Any other name is data, which a worker must get unchanged."
  [text]
  (if (and (re-matches field-name text)
           (every? #(re-matches one-spelling %) (.split ^String text "/"))
           (not (re-matches uuid text)))
    (keyword (lower (str/replace text #"(?<=[a-z0-9])(?=[A-Z])|_" "-")))
    text))

(declare from-json)

(defn- from-fields [object]
  (reduce-kv (fn [m field x]
               (let [k (field-key field)]
                 (when (contains? m k)
                   (request/refuse 400 "Two fields would be stored as " (json/shown k) "; rename " (json/shown field)
                                   ", or wrap the object in $map."))
                 (assoc m k (from-json x))))
             {} object))

(defn- from-object [object]
  (let [[tag content] (when (= 1 (count object)) (first object))]
    (cond (= "$map" tag) (if (map? content) (update-vals content from-json) (invalid tag content))
          (= "$set" tag) (if (vector? content) (into #{} (map from-json) content) (invalid tag content))
          (parsers tag)  (parsed tag content)
          :else          (from-fields object))))

(defn- from-json [x]
  (cond (map? x)    (from-object x)
        (vector? x) (mapv from-json x)
        :else       x))

(defn- from-fraction
  "A double, unless that would round it."
  [^double n text]
  (let [^BigDecimal exact (parsed "$decimal" text)]
    (if (and (Double/isFinite n) (zero? (.compareTo exact (BigDecimal/valueOf n)))) n exact)))

(defn- from-number [^JsonParser in]
  (let [n (.getNumberValue in)]
    (cond (instance? BigInteger n) (bigint n)
          (integer? n)             (long n)
          :else                    (from-fraction (double n) (.getString in)))))

(defn read-value
  "The value that the JSON `text` stands for. Rejects the request if there is none."
  [text]
  (expansion/parsing text #(from-json (json/read text from-number))))

;; --- to JSON

(defn- inexpressible [& what]
  (request/refuse 406 "The job cannot be sent as JSON: " (apply str what) ". It is leased to you; settle it at its "
                  "Location, and take such jobs without format=json."))

(defn- at [path]
  (when (seq path) (str " at " (json/shown path))))

(defn- as-text
  "The string that stands for `x`, or nil."
  [x]
  (cond (keyword? x)       (subs (str x) 1)
        (bytes? x)         (values/base64 x)
        (instance? Date x) (str (.toInstant ^Date x))

        (or (string? x) (char? x) (symbol? x) (uuid? x)
            (some #(instance? % x) [TemporalAccessor TemporalAmount ZoneId URI]))
        (str x)))

(defn- field-text [path k]
  (cond (keyword? k)                                (str/replace (as-text k) "-" "_")
        (or (integer? k) (decimal? k) (boolean? k)) (str k)
        :else (or (as-text k) (inexpressible "the map" (at path) " has a key that cannot be a field name"))))

(defn- untagged
  "A record arrives wrapped if this server lacks its class."
  [x]
  (cond (instance? UnknownRecord x)                (.fields ^UnknownRecord x)
        (and (tagged-literal? x) (map? (:form x))) (:form x)
        :else                                      x))

(declare to-json)

(defn- to-object [path m]
  (reduce (fn [object [k x]]
            (let [field (field-text path k)]
              (when (contains? object field)
                (inexpressible "two keys of the map" (at path) " would both be " (json/shown field)))
              (assoc object field (to-json (conj path field) x))))
          {} m))

(defn- to-json [path x]
  (let [x (untagged x)]
    (cond (or (nil? x) (boolean? x) (integer? x) (decimal? x)) x

          (float? x) (if (Double/isFinite (double x)) x (inexpressible "it has the number " x (at path)))

          (coll? x)  (cond (<= (long json/depth-max) (count path))
                           (inexpressible "it is nested more than " json/depth-max " deep")

                           (map? x) (to-object path x)
                           :else    (into [] (map-indexed #(to-json (conj path %1) %2)) x))

          :else      (or (as-text x)
                         (inexpressible "it has a " (if (tagged-literal? x) (str "#" (:tag x)) (.getName (class x)))
                                        (at path))))))

(defn- checked
  "Programs with a JSON codec of their own store JSON as bytes."
  [octets]
  (let [text (or (values/text-of octets) (inexpressible "it is binary data"))]
    (try (json/check text)
         (catch ExceptionInfo e (inexpressible "its bytes are not JSON (" (ex-message e) ")")))
    octets))

(defn write-value
  "The job's value `x` as JSON in UTF-8. Rejects the request with 406 if JSON cannot express it."
  ^bytes [x]
  (if (bytes? x)
    (checked x)
    (request/key-bytes (json/write (to-json [] x)))))
