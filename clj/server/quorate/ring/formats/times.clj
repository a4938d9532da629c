(ns quorate.ring.formats.times
  "Parses timestamps, past moments, the expiry of keys and the due times of jobs."
  (:require [clojure.string :as str]
            [quorate.ring.http.request :as request]
            [quorate.ring.json :as json]
            [quorate.spi.settings :as settings])
  (:import (java.time Instant OffsetDateTime)
           (java.time.format DateTimeFormatter DateTimeFormatterBuilder DateTimeParseException ResolverStyle)))

(set! *warn-on-reflection* true)

(def integer-max
  "The largest value of each numeric type of field. Whatever the JVM can set must load again."
  {:seconds 9999999999, :ms Long/MAX_VALUE})

(def ^:private delay-seconds-max 31536000)

(def ^:private ^DateTimeFormatter time-format
  "Its offset may also be +0000 or +00, as strftime and PostgreSQL write it."
  (-> (DateTimeFormatterBuilder.) .parseCaseInsensitive (.append DateTimeFormatter/ISO_LOCAL_DATE_TIME)
      .parseLenient (.appendOffset "+HH" "Z") .toFormatter (.withResolverStyle ResolverStyle/STRICT)))

(defn- any-time ^Instant [text]
  (try
    ;; RFC 3339 allows a space for the T. In a query, the unescaped plus of an offset also arrives as a space.
    (-> text (str/replace #"^(\d{4}-\d\d-\d\d) " "$1T") (str/replace #" (?=[+-])" "") (str/replace " " "+")
        (OffsetDateTime/parse time-format) .toInstant)
    (catch DateTimeParseException _ nil)))

(def ^:private year-10000 (Instant/parse "+10000-01-01T00:00:00Z"))

(defn- timestamp [text]
  (when-let [time (any-time text)]
    (when (and (pos? (.getEpochSecond time)) (.isBefore time year-10000))
      time)))

(defn instant
  "The Instant in `text`, the value of `field`."
  [field text]
  (or (when (string? text) (timestamp text))
      (request/refuse 400 field " must be an RFC 3339 time between 1970 and 9999, such as 2030-01-31T09:00:00Z, not "
                      (json/shown text) ".")))

(defn- expiry-time
  "Unlike an [[instant]], it may be in any later year: programs write \"never\" that way, and exports carry it."
  [field text]
  (let [time (when (string? text) (any-time text))]
    (if (and time (pos? (.getEpochSecond ^java.time.Instant time))) time (instant field text))))

(def ^:private unit-seconds
  (into {} (for [[seconds names] {1     ["s" "sec" "secs" "second" "seconds"]
                                  60    ["m" "min" "mins" "minute" "minutes"]
                                  3600  ["h" "hour" "hours"]
                                  86400 ["d" "day" "days"]}
                 unit            names]
             [unit seconds])))

(defn- ago [text ^Instant now]
  (when-let [[_ span] (re-matches #"((?:[0-9]{1,9} ?[a-z]{1,7} ?){1,4}) ago" (str/lower-case text))]
    (let [parts (for [[_ n unit] (re-seq #"([0-9]+) ?([a-z]+)" span)]
                  (when-let [seconds (unit-seconds unit)]
                    (* (long seconds) (long (parse-long n)))))]
      (when (every? some? parts)
        (.minusSeconds now (Math/min (long (reduce + parts)) (dec (.getEpochSecond now))))))))

(defn past
  "The revision or Instant that `text` names: a number, an RFC 3339 time, or a time before `now` such as 1h 30m ago."
  [text now]
  (or (when text
        (if (re-matches #"[0-9]+" text) (parse-long text) (or (ago text now) (timestamp text))))
      (request/refuse 400 "at must be a revision, a time with its zone such as 2030-01-31T09:00:00Z, or a time such as "
                      "\"10 minutes ago\"" (when text (str ", not " (json/shown text))) ".")))

(def expiry-rows
  "The JSON fields and query parameters that set a key's expiry. Only HTTP has a TTL in seconds."
  (into [{:key :ttl-ms, :type :seconds, :lifetime? true
          :field "ttl", :doc "The TTL in seconds. Excludes ttl_ms and expires_at."}]
        settings/write-fields))

(def expiry-fields "The names of the [[expiry-rows]]." (mapv :field expiry-rows))

(defn- refuse [item & problem]
  (request/refuse 400 (apply str problem) ": " (json/shown item) "."))

(defn- option-value [{:keys [field type]} value item]
  (case type
    :instant       (expiry-time field value)
    :flag          (if (boolean? value) value (refuse item field " must be true or false"))
    (:ms :seconds) (let [most (long (integer-max type)), seconds? (= :seconds type)]
                     (if (and (pos-int? value) (<= (long value) most))
                       (* (long value) (if seconds? 1000 1))
                       (refuse item field " must be an integer from 1 to " most
                               (when seconds? ", in seconds; ttl_ms is finer"))))))

(defn expiry
  "The `quorate.kv` options for the [[expiry-fields]] of a JSON object; nil if it has none."
  [item]
  (when-let [given (not-empty (filterv #(some? (get item (:field %))) expiry-rows))]
    (let [opts        (reduce (fn [opts row]
                                (let [value (option-value row (get item (:field row)) item)]
                                  (cond-> opts value (assoc (:key row) value))))
                              nil given)
          [one other] (filterv :lifetime? given)]
      (if other
        (refuse item "Specify " (:field one) " or " (:field other) ", not both")
        opts))))

(defn- now ^Instant []
  (Instant/now))

(defn omission
  "Why exports and imports leave out `entry`, a line of `POST /_keys`, or nil. An `:ephemeral` key would outlive its
  owner, and writing an `:expired` one would delete the key's current value."
  [{:strs [ephemeral], deadline "expires_at"}]
  (cond ephemeral                                    :ephemeral
        (some-> deadline any-time (.isBefore (now))) :expired))

(defn query-expiry
  "[[expiry]] for the query string of a PUT."
  [query]
  (when-not (str/blank? query)
    (expiry (reduce (fn [item {:keys [field type]}]
                      (if-let [text (get item field)]
                        (assoc item field (case type
                                            :instant       text
                                            :flag          (request/flag field text)
                                            (:ms :seconds) (request/whole field text 1 (integer-max type) nil)))
                        item))
                    (request/parameters query expiry-fields "; write a question mark in a key as %3F")
                    expiry-rows))))

(defn due
  "The `quorate.queues` options for the query parameters `delay` and `at`; nil if there is neither."
  [{:strs [delay at]}]
  (cond (and delay at) (request/refuse 400 "Specify delay or at, not both.")
        delay          {:delay-ms (* 1000 (long (request/whole "delay" delay 0 delay-seconds-max nil)))}
        at             {:at (instant "at" at)}))
