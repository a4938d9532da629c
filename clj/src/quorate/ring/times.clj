(ns quorate.ring.times
  "Parses timestamps, the expiry of keys and the due times of jobs."
  (:require [clojure.string :as str]
            [quorate.ring.json :as json]
            [quorate.ring.request :as request])
  (:import (java.time OffsetDateTime)
           (java.time.format DateTimeParseException)))

(set! *warn-on-reflection* true)

(def ^:private ttl-seconds-max 9999999999)
(def ^:private ttl-ms-max "Whatever the JVM can set must load again." Long/MAX_VALUE)
(def ^:private delay-seconds-max 31536000)

(defn instant
  "The Instant in `text`, the value of `field`."
  [field text]
  (or (when (string? text)
        (try
          ;; In a query, the unescaped plus of an offset arrives as a space.
          (let [time (OffsetDateTime/parse (str/replace text " " "+"))]
            (when (and (pos? (.toEpochSecond time)) (<= (.getYear time) 9999))
              (.toInstant time)))
          (catch DateTimeParseException _ nil)))
      (request/refuse 400 field " must be an RFC 3339 time between 1970 and 9999, such as 2030-01-31T09:00:00Z, not "
                      (json/shown text) ".")))

(def expiry-fields
  "The JSON fields and query parameters that set a key's expiry."
  ["ttl" "ttl_ms" "expires_at" "keep_ttl"])

(defn- invalid? [n most]
  (not (or (nil? n) (and (pos-int? n) (<= (long n) (long most))))))

(defn expiry
  "The `quorate.kv` options for the [[expiry-fields]] of a JSON object; nil if it has none."
  [{:strs [ttl ttl_ms expires_at keep_ttl] :as item}]
  (when-let [problem (cond (invalid? ttl ttl-seconds-max)
                           (str "ttl must be an integer from 1 to " ttl-seconds-max ", in seconds; ttl_ms is finer")

                           (invalid? ttl_ms ttl-ms-max) (str "ttl_ms must be an integer from 1 to " ttl-ms-max)
                           (and ttl ttl_ms)             "Specify ttl or ttl_ms, not both"

                           (and (or ttl ttl_ms) expires_at)               "Specify ttl or expires_at, not both"
                           (not (or (nil? keep_ttl) (boolean? keep_ttl))) "keep_ttl must be true or false")]
    (request/refuse 400 problem ": " (json/shown item) "."))
  (cond-> nil
    ttl                (assoc :ttl-ms (* 1000 (long ttl)))
    ttl_ms             (assoc :ttl-ms (long ttl_ms))
    (some? expires_at) (assoc :expires-at (instant "expires_at" expires_at))
    keep_ttl           (assoc :keep-ttl? true)))

(defn query-expiry
  "[[expiry]] for the query string of a PUT."
  [query]
  (when-not (str/blank? query)
    (let [{:strs [ttl ttl_ms keep_ttl] :as given}
          (request/parameters query expiry-fields "; write a question mark in a key as %3F")]
      (expiry (cond-> given
                ttl      (assoc "ttl" (request/whole "ttl" ttl 1 ttl-seconds-max nil))
                ttl_ms   (assoc "ttl_ms" (request/whole "ttl_ms" ttl_ms 1 ttl-ms-max nil))
                keep_ttl (assoc "keep_ttl" (request/flag "keep_ttl" keep_ttl)))))))

(defn due
  "The `quorate.queues` options for the query parameters `delay` and `at`; nil if there is neither."
  [{:strs [delay at]}]
  (cond (and delay at) (request/refuse 400 "Specify delay or at, not both.")
        delay          {:delay-ms (* 1000 (long (request/whole "delay" delay 0 delay-seconds-max nil)))}
        at             {:at (instant "at" at)}))
