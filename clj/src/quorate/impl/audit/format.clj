(ns quorate.impl.audit.format
  "A line of the audit log: one JSON object of bounded length. Clients choose most of its texts, so nothing in them may
  end the line or steer a terminal."
  (:require [clojure.string :as str])
  (:import (java.time Instant ZoneOffset)
           (java.time.format DateTimeFormatter)
           (java.util HexFormat)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def fields
  "All that a line can have, in order. Other keys of an entry are left out."
  [:time :server :port :token :address :client :group :operation :target :keys :before :last :parameters :else :outcome
   :status :count :deletes :revision :reason :id :resent :truncated :dropped :suppressed])

(def ^:private ^:const chars-max "The most characters of one text." 300)
(def ^:private ^:const entry-bytes "The memory of a queued entry besides its texts, roughly." 600)

(def ^:private ^DateTimeFormatter timestamps
  (.withZone (DateTimeFormatter/ofPattern "uuuu-MM-dd'T'HH:mm:ss.SSSX") ZoneOffset/UTC))

(defn size
  "Roughly the bytes of memory that `entry` holds."
  [entry]
  (reduce-kv (fn [bytes _ x] (+ (long bytes) (long (cond (string? x) (* 2 (count x)), (map? x) (size x), :else 0))))
             entry-bytes entry))

(defn- without-secrets
  "Somebody may send a token in place of its name."
  ^String [text]
  (str/replace text #"quorate_[A-Za-z0-9_-]{43}" "<secret>"))

(defn- escaped [^String characters]
  (case characters
    ("\"" "\\") (str "\\" characters)
    (str/join (map #(str "\\u" (.toHexDigits (HexFormat/of) (char %))) characters))))

(defn- quoted [text]
  (let [text  (without-secrets text)
        ;; JSON parsers reject half of a surrogate pair, even if it is escaped.
        shown (str/replace (subs text 0 (min chars-max (count text))) #"\p{Cs}" "\uFFFD")]
    (str \" (str/replace shown #"[\"\\\p{Cc}\p{Cf}\p{Zl}\p{Zp}]" escaped) \")))

(defn- object [pairs json]
  (str "{" (str/join "," (for [[k x] pairs :when (some? x)] (str (quoted (name k)) ":" (json x)))) "}"))

(defn- json [x]
  (cond (map? x)                       (object (sort x) json)
        (or (boolean? x) (integer? x)) (str x)
        :else                          (quoted (str x))))

(defn- too-long? [x]
  (if (map? x) (some too-long? (vals x)) (and (string? x) (< chars-max (count x)))))

(defn line
  "The line for `entry`, whose `:time` is in milliseconds since 1970. Fields that are nil are left out."
  [entry]
  (let [entry (cond-> (update entry :time #(.format timestamps (Instant/ofEpochMilli (long %))))
                (too-long? entry) (assoc :truncated true))]
    (object (map (juxt identity entry) fields) json)))
