(ns quorate.impl.codec.instants
  "The points in time that options such as `:expires-at` accept."
  (:import (java.time Instant OffsetDateTime ZonedDateTime)
           (java.util Date)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def description "an Instant, Date, ZonedDateTime or OffsetDateTime")

(def ^:private ^Instant latest (Instant/ofEpochMilli Long/MAX_VALUE))

(defn instant
  "`x` as an Instant, or nil if it is not a point in time."
  ^Instant [x]
  (condp instance? x
    Instant        x
    Date           (Instant/ofEpochMilli (.getTime ^Date x))
    ZonedDateTime  (.toInstant ^ZonedDateTime x)
    OffsetDateTime (.toInstant ^OffsetDateTime x)
    nil))

(defn epoch-ms
  "The [[instant]] `x` in milliseconds since 1970, clamped to a non-negative long. Rounds up, so nothing is early."
  ^long [x]
  (let [t (instant x)]
    (cond
      (.isBefore t Instant/EPOCH) 0
      (.isAfter t latest)         Long/MAX_VALUE
      :else                       (.toEpochMilli (.plusNanos t 999999)))))
