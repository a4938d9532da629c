(ns quorate.impl.codec.jdk-types
  "The JDK value types that are built in: those of java.time, and URIs. Instant is EDN's own `#inst`.

  Each has a `:tag`, with `:write` and `:read` for its form in a value. In a key it is its `:number` followed by its
  `:parts`, integers and strings that sort as the values do; `:build` reverses that. All of this is stored data."
  (:require [clojure.string :as str])
  (:import (java.net URI URISyntaxException)
           (java.time DayOfWeek Duration Instant LocalDate LocalDateTime LocalTime Month MonthDay OffsetDateTime
                      OffsetTime Period Year YearMonth ZonedDateTime ZoneId ZoneOffset)
           (java.time.format DateTimeFormatter)
           (java.util Locale)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const second-ns 1000000000)

(def ^:private ^DateTimeFormatter year-month
  "YearMonth.toString omits the sign that its parser requires after the year 9999."
  (DateTimeFormatter/ofPattern "uuuu-MM" Locale/ROOT))

(defn- offset ^ZoneOffset [seconds]
  (ZoneOffset/ofTotalSeconds (int seconds)))

(defn- instant ^Instant [seconds nanos]
  (Instant/ofEpochSecond (long seconds) (long nanos)))

(defn- read-zoned
  "ZonedDateTime.parse rejects or renames some valid zones. If the zone's rules have changed, the instant is kept."
  [text]
  (let [[stamp zone] (str/split text #"[\[\]]")
        t            (OffsetDateTime/parse stamp)]
    (.atZoneSameInstant t (if zone (ZoneId/of zone) (.getOffset t)))))

(defn- faithful
  "`text` if it parses as `uri`, else nil. URI.relativize and URI.resolve can return URIs for which it does not."
  [uri ^String text]
  (try
    (when (= uri (URI. text)) text)
    (catch URISyntaxException _ nil)))

(defn- canonical-uri
  "The same text for all equal URIs: URI.equals ignores the case of scheme, host and escapes, among other things."
  [^URI uri]
  (let [lower     #(.toLowerCase ^String % Locale/ROOT)
        escaped   (fn [text] (some-> text (str/replace #"%\p{XDigit}{2}" str/upper-case)))
        authority (if-let [host (.getHost uri)]
                    (str (some-> (.getRawUserInfo uri) escaped (str "@"))
                         (lower host)
                         (when-not (neg? (.getPort uri)) (str ":" (.getPort uri))))
                    (escaped (.getRawAuthority uri)))
        path      (escaped (.getRawPath uri))]
    (str (some-> (.getScheme uri) lower (str ":"))
         (if (.isOpaque uri)
           (escaped (.getRawSchemeSpecificPart uri))
           (str (when (or authority (str/starts-with? path "//") (and (.isAbsolute uri) (= "" path))) "//")
                authority
                path
                (some->> (.getRawQuery uri) escaped (str "?"))))
         (some->> (.getRawFragment uri) escaped (str "#")))))

(def ^:private all
  [{:number 1, :class LocalDate, :tag 'quorate/local-date, :write str, :read #(LocalDate/parse %)
    :parts  (fn [^LocalDate x] [(.toEpochDay x)])
    :build  #(LocalDate/ofEpochDay (long %))}
   {:number 2, :class LocalTime, :tag 'quorate/local-time, :write str, :read #(LocalTime/parse %)
    :parts  (fn [^LocalTime x] [(.toNanoOfDay x)])
    :build  #(LocalTime/ofNanoOfDay (long %))}
   {:number 3, :class LocalDateTime, :tag 'quorate/local-date-time, :write str, :read #(LocalDateTime/parse %)
    :parts  (fn [^LocalDateTime x] [(.toEpochSecond x ZoneOffset/UTC) (.getNano x)])
    :build  #(LocalDateTime/ofEpochSecond (long %1) (int %2) ZoneOffset/UTC)}
   {:number 4, :class OffsetTime, :tag 'quorate/offset-time, :write str, :read #(OffsetTime/parse %)
    :parts  (fn [^OffsetTime x]
              (let [seconds (.getTotalSeconds (.getOffset x))]
                [(- (.toNanoOfDay (.toLocalTime x)) (* second-ns seconds)) seconds]))
    :build  #(OffsetTime/of (LocalTime/ofNanoOfDay (+ (long %1) (* second-ns (long %2)))) (offset %2))}
   {:number 5, :class OffsetDateTime, :tag 'quorate/offset-date-time, :write str, :read #(OffsetDateTime/parse %)
    :parts  (fn [^OffsetDateTime x] [(.toEpochSecond x) (.getNano x) (.getTotalSeconds (.getOffset x))])
    :build  #(OffsetDateTime/ofInstant (instant %1 %2) (offset %3))}
   ;; The key omits the offset, so that it survives a change of the zone's rules.
   {:number 6, :class ZonedDateTime, :tag 'quorate/zoned-date-time, :read read-zoned
    :write  (fn [^ZonedDateTime x]
              (str (.toOffsetDateTime x) (when-not (instance? ZoneOffset (.getZone x)) (str "[" (.getZone x) "]"))))
    :parts  (fn [^ZonedDateTime x] [(.toEpochSecond x) (.getNano x) (str (.getZone x))])
    :build  #(ZonedDateTime/ofInstant (instant %1 %2) (ZoneId/of %3))}
   {:number 7, :class Duration, :tag 'quorate/duration, :write str, :read #(Duration/parse %)
    :parts  (fn [^Duration x] [(.getSeconds x) (.getNano x)])
    :build  #(Duration/ofSeconds (long %1) (long %2))}
   {:number 8, :class Period, :tag 'quorate/period, :write str, :read #(Period/parse %)
    :parts  (fn [^Period x] [(.getYears x) (.getMonths x) (.getDays x)])
    :build  #(Period/of (int %1) (int %2) (int %3))}
   {:number 9, :class Year, :tag 'quorate/year, :write str, :read #(Year/of (Integer/parseInt %))
    :parts  (fn [^Year x] [(.getValue x)])
    :build  #(Year/of (int %))}
   {:number 10, :class YearMonth, :tag 'quorate/year-month, :write #(.format year-month %), :read #(YearMonth/parse %)
    :parts  (fn [^YearMonth x] [(.getYear x) (.getMonthValue x)])
    :build  #(YearMonth/of (int %1) (int %2))}
   {:number 11, :class MonthDay, :tag 'quorate/month-day, :write str, :read #(MonthDay/parse %)
    :parts  (fn [^MonthDay x] [(.getMonthValue x) (.getDayOfMonth x)])
    :build  #(MonthDay/of (int %1) (int %2))}
   {:number 12, :class Month, :tag 'quorate/month, :write str, :read #(Month/valueOf %)
    :parts  (fn [^Month x] [(.getValue x)])
    :build  #(Month/of (int %))}
   {:number 13, :class DayOfWeek, :tag 'quorate/day-of-week, :write str, :read #(DayOfWeek/valueOf %)
    :parts  (fn [^DayOfWeek x] [(.getValue x)])
    :build  #(DayOfWeek/of (int %))}
   ;; ZoneOffset.compareTo goes from east to west.
   {:number 14, :class ZoneOffset, :tag 'quorate/zone-offset, :write str, :read #(ZoneOffset/of ^String %)
    :parts  (fn [^ZoneOffset x] [(- (.getTotalSeconds x))])
    :build  #(offset (- (long %)))}
   {:number 15, :class ZoneId, :tag 'quorate/zone-id, :write str, :read #(ZoneId/of %)
    :parts  (fn [x] [(str x)])
    :build  #(ZoneId/of %)}
   {:number 16, :class URI, :tag 'quorate/uri, :write #(faithful % (str %)), :read #(URI. %)
    :parts  #(some-> (faithful % (canonical-uri %)) vector)
    :build  #(URI. %)}])

(def ^:private by-class (into {} (map (juxt :class identity)) all))

(def by-number "The types by their number in keys." (into {} (map (juxt :number identity)) all))

(def readers "The readers by tag." (into {} (map (juxt :tag :read)) all))

(defn type-of
  "The type of `x`, or nil. Its `:write` and `:parts` return nil for a value that would not read back equal."
  [x]
  (or (by-class (class x))
      (when (instance? ZoneId x) (by-class ZoneId))))
