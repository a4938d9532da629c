(ns quorate.jdk-values
  "Generators for java.time values and URIs, over their whole ranges."
  (:require [clojure.test.check.generators :as gen])
  (:import (java.net URI URISyntaxException)
           (java.time DayOfWeek Duration Instant LocalDate LocalDateTime LocalTime Month MonthDay OffsetDateTime
                      OffsetTime Period Year YearMonth ZonedDateTime ZoneId ZoneOffset)))

(set! *warn-on-reflection* true)

(defn- between [low high]
  (gen/one-of [(gen/elements [low high]) (gen/choose (max low -3) 3) (gen/choose low high)]))

(defn- from [f & generators]
  (gen/fmap #(apply f %) (apply gen/tuple generators)))

(def ^:private dates
  (from #(LocalDate/ofEpochDay %)
        (gen/one-of [(gen/choose -800000 4000000) (between (.toEpochDay LocalDate/MIN) (.toEpochDay LocalDate/MAX))])))

(def ^:private times (from #(LocalTime/ofNanoOfDay %) (between 0 86399999999999)))
(def ^:private date-times (from #(LocalDateTime/of %1 %2) dates times))
(def ^:private offsets (from #(ZoneOffset/ofTotalSeconds %) (between -64800 64800)))
(def ^:private int32 (between Integer/MIN_VALUE Integer/MAX_VALUE))

(def ^:private regions
  (from #(ZoneId/of %) (gen/one-of [(gen/elements (sort (ZoneId/getAvailableZoneIds)))
                                    (gen/elements ["GMT0" "UT" "UTC" "UTC+01:30" "Europe/Paris"])])))

(def ^:private instants
  "Includes the hour that occurs twice in Paris on 27 October 2024."
  (from #(Instant/ofEpochSecond %1 %2)
        (gen/one-of [(gen/choose 1729987200 1729994400) (between -30000000000000000 30000000000000000)])
        (between 0 999999999)))

(def uris
  "Few distinct components, so that many URIs are equal but spelled differently."
  (vec (for [scheme    ["" "http:" "HTTP:"]
             authority ["" "//" "//a.b" "//A.b:" "//u%2f@a.b:080" "//u%2F@a.b:80" "//a_B" "//[::A]"]
             path      ["" "/" "//x" "/%c3%a9" "/%C3%A9" "/é" "x"]
             query     ["" "?" "?%2f" "?%2F"]
             fragment  ["" "#" "#f"]
             :let      [uri (try (URI. (str scheme authority path query fragment)) (catch URISyntaxException _ nil))]
             :when     uri]
         uri)))

(def comparable
  "A generator for each type whose keys sort as `compare` does."
  [dates times date-times offsets
   (from #(OffsetTime/of %1 %2) times offsets)
   (from #(OffsetDateTime/of %1 %2) date-times offsets)
   (from #(Duration/ofSeconds %1 %2) (between Long/MIN_VALUE Long/MAX_VALUE) (between 0 999999999))
   (from #(Year/from %) dates)
   (from #(YearMonth/from %) dates)
   (from #(MonthDay/from %) dates)
   (gen/elements (vec (Month/values)))
   (gen/elements (vec (DayOfWeek/values)))])

(def zoned (from #(ZonedDateTime/ofInstant %1 %2) instants (gen/one-of [regions offsets])))

(def any
  (gen/one-of (conj comparable zoned regions (gen/elements uris) (from #(Period/of %1 %2 %3) int32 int32 int32))))

(def sampled
  "A fixed sample of [[any]], which is much cheaper as a leaf of recursive generators."
  (gen/elements (gen/generate (gen/vector any 300) 30 1)))
