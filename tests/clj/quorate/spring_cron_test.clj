(ns quorate.spring-cron-test
  "Compares six-field cron expressions with Spring's parser. The program `native/engine/examples/next-ticks.rs` runs the
  engine's calendar from any starting time. docs/reference/schedule-details.md lists the intended differences."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [are deftest is use-fixtures]]
            [quorate.clusters :refer [error-of]]
            [quorate.impl.queues.schedules :as schedules]
            [quorate.impl.queues.schedules.cron :as cron])
  (:import (java.time Instant LocalDate LocalDateTime Year ZonedDateTime ZoneId ZoneOffset)
           (java.time.zone ZoneOffsetTransition)
           (java.util HexFormat Random)
           (org.springframework.scheduling.support CronExpression)))

(set! *warn-on-reflection* true)

;; ------------------------------------------------------------------------------------------------------ the engine

(def ^:private program
  "dev/test.sh builds it with the library. Otherwise Cargo builds it now."
  (delay
    (let [built (some-> (System/getenv "QUORATE_LIBRARY") not-empty io/file .getParent (io/file "examples/next-ticks"))]
      (if (and built (.exists ^java.io.File built))
        [(str built)]
        ["cargo" "run" "--quiet" "--locked" "--profile" (or (not-empty (System/getenv "QUORATE_PROFILE")) "checks")
         "-p" "quorate-engine" "--example" "next-ticks"]))))

;; A schedule has its zone's rules only from last year on, and the results must not depend on today's date.
(use-fixtures :each (fn [run]
                      (let [offsets cron/offsets]
                        (with-redefs [cron/offsets (fn [zone _] (offsets zone (Year/of 2027)))]
                          (run)))))

(defn- engine-ticks
  "For each case, the engine's first tick after each of its `:starts`, or nil."
  [cases]
  (let [line (fn [{:keys [starts] :as c}]
               (str (.formatHex (HexFormat/of) (schedules/recurrence c)) " " (str/join " " (map inst-ms starts)) "\n"))
        {:keys [exit out err]} (apply shell/sh (conj @program :in (str/join (map line cases))))]
    (when-not (and (zero? exit) (= (count cases) (count (str/split-lines out))))
      (throw (ex-info (str "next-ticks failed:\n" err) {})))
    (for [ticks (str/split-lines out)]
      (map #(some-> (parse-long %) Instant/ofEpochMilli) (str/split ticks #" ")))))

;; ------------------------------------------------------------------------------------------------------ generators

(defn- between [^Random random low high]
  (+ low (.nextInt random (int (inc (- high low))))))

(defn- pick [random xs]
  (nth xs (between random 0 (dec (count xs)))))

(def ^:private month-names ["JAN" "feb" "Mar" "APR" "MAY" "JUN" "JUL" "AUG" "SEP" "OCT" "NOV" "DEC"])
(def ^:private weekday-names ["0" "MON" "tue" "Wed" "THU" "FRI" "SAT" "SUN"])

(defn- field
  "A list of plain elements, and of those that `special` makes."
  [random low high names special]
  (let [spell   #(pick random [(str %) (get names (- % low) (str %))])
        element (fn []
                  (let [a    (between random low high)
                        span (str (spell a) "-" (spell (between random a high)))
                        step (str "/" (between random 1 7))]
                    (if (and special (zero? (between random 0 1)))
                      (special)
                      (pick random ["*" (spell a) (spell a) span
                                    (str "*" step) (str (spell a) step) (str span step)]))))]
    (str/join "," (repeatedly (pick random [1 1 1 2 3]) element))))

(defn- date-fields
  "Leaves out the days for which Spring's answer depends on where it starts; they have tests of their own."
  [random]
  (let [weekday  #(let [n (between random 0 7)] (pick random [n (weekday-names n)]))
        days     (field random 1 31 nil #(pick random ["L" "LW" (str "L-" (between random 1 27))
                                                       (str (between random 2 28) "W")]))
        weekdays (field random 0 7 weekday-names #(str (weekday) (pick random ["L" (str "#" (between random 1 5))])))
        months   (pick random ["*" (field random 1 12 month-names nil)])]
    (str/join " " (pick random [[days months "?"] [days months "*"] ["?" months weekdays] [days months weekdays]]))))

(defn- time-fields [random]
  (str/join " " (for [high [59 59 23]]
                  (pick random [(field random 0 high nil nil) (between random 0 high) (between random 0 3)]))))

(defn- expression [random]
  (str (time-fields random) " " (date-fields random)))

(def ^:private zones
  (mapv #(ZoneId/of %) ["UTC" "Europe/Berlin" "America/New_York" "America/Santiago" "Australia/Lord_Howe"
                        "Asia/Kathmandu" "Africa/Casablanca" "Pacific/Kiritimati" "-09:30"]))

(defn- near [random ^Instant t seconds]
  (.plusMillis t (pick random [0 -1 (* 1000 (between random (- seconds) seconds)) (between random -9999 9999)])))

(defn- month-end [random ^ZoneId zone]
  (let [date (LocalDate/of (int (between random 2027 2039)) (int (between random 1 12)) 1)]
    (near random (.toInstant (.atStartOfDay date zone)) (* 4 86400))))

(defn- any-time [random zone]
  (.plusSeconds ^Instant (month-end random zone) (between random 0 (* 31 86400))))

(defn- transition [random ^ZoneId zone]
  (when-let [found (.nextTransition (.getRules zone) (any-time random zone))]
    (near random (.plusSeconds (.getInstant found) (* 1800 (between random -4 3))) 3600)))

;; ---------------------------------------------------------------------------------------------------------- Spring

(defn- spring ^CronExpression [text]
  (try (CronExpression/parse text) (catch IllegalArgumentException _ nil)))

(defn- local-ticks
  "Spring's ticks after `start` on a clock without transitions."
  [^CronExpression parsed ^LocalDateTime start]
  (take-while some? (rest (iterate #(some->> ^LocalDateTime % (.next parsed)) start))))

(defn- expected
  "The first of Spring's local ticks after `start`, under the manual's rules for daylight saving time."
  [text ^ZoneId zone ^Instant start]
  (let [rules      (.getRules zone)
        parsed     (spring text)
        [_ _ hour :as fields] (str/split text #" ")
        hourly?    (let [hours (spring (str "0 0 " hour " * * *"))
                         eve   (LocalDateTime/of 2000 1 1 23 30)]
                     (= (.plusMinutes eve 1410) (nth (local-ticks hours eve) 23)))
        twice?     (or hourly? (re-find #"[-*/]" (str/join (take 3 fields))))
        instants   (fn [^LocalDateTime time]
                     (let [offsets (.getValidOffsets rules time)]
                       (if (seq offsets)
                         (take (if twice? 2 1) (map #(.toInstant time ^ZoneOffset %) offsets))
                         (when-not hourly? [(.getInstant (.getTransition rules time))]))))
        first-from (fn [time] (some (fn [tick] (first (filter #(.isAfter ^Instant % start) (instants tick))))
                                    (local-ticks parsed time)))
        now        (LocalDateTime/ofInstant start zone)
        ^ZoneOffsetTransition repeated (.getTransition rules now)]
    ;; Within a repeated hour, an earlier local time may still be ahead.
    (->> [(first-from now)
          (when repeated (first-from (.minusSeconds (.getDateTimeAfter repeated) 1)))
          (when repeated (first-from (.minusSeconds (.getDateTimeBefore repeated) 1)))]
         (remove nil?) sort first)))

(defn- spring-tick [text zone ^Instant start]
  (some-> ^ZonedDateTime (.next (spring text) (.atZone start zone)) .toInstant))

(defn- disagreements [cases oracle]
  (for [[{:keys [cron zone starts]} ticks] (map vector cases (engine-ticks cases))
        [start tick] (map vector starts ticks)
        :let [theirs (oracle cron zone start)]
        :when (not= theirs tick)]
    {:cron cron, :zone (str zone), :after (str start), :spring (str theirs), :engine (str tick)}))

(defn- sunday-to-sunday? [text]
  (re-find #"(?i)(^|,)(7|sun)-(7|sun)" (peek (str/split text #" "))))

(defn- cases [random n zones make-expression make-starts]
  (vec (for [text (repeatedly n #(make-expression random))
             :when (not (or (error-of (cron/parse text)) (sunday-to-sunday? text)))
             :let [zone (pick random zones)]]
         {:cron text, :zone zone, :starts (vec (keep #(% random zone) make-starts))})))

;; ----------------------------------------------------------------------------------------------------------- tests

(defn- wraps? [text]
  (let [numbers (merge (zipmap (map str/lower-case month-names) (range 1 13))
                       (zipmap (map str/lower-case weekday-names) (range)))
        number  #(or (parse-long %) (numbers (str/lower-case %)))]
    (some (fn [[_ a b]] (and (number a) (number b) (> (number a) (number b)))) (re-seq #"(\w+)-(\w+)" text))))

(deftest both-accept-the-same-expressions
  (let [random  (Random. 1)
        damaged (fn [text]
                  (str/join (update (vec text) (between random 0 (dec (count text)))
                                    #(str (pick random ["" %])
                                          (pick random ["" "-" "/" "," "*" " " "0" "99" "L" "W" "#" "?" "é"])))))
        valid   (vec (repeatedly 1500 #(expression random)))
        refusal #(try (cron/parse %) nil (catch clojure.lang.ExceptionInfo e (ex-message e)))
        agree?  (fn [text]
                  (let [reason (refusal text)]
                    (cond
                      (not (spring text)) (or reason (wraps? text) (= 5 (count (str/split (str/trim text) #" +"))))
                      reason              (or (re-find #"never fire|the step of|the n of" reason)
                                              (re-find #"\?,|,\?|0[A-Za-z]{3}" text))
                      :else               true)))]
    (is (every? spring valid))
    (is (= [] (remove #(re-find #"never fire" (or (refusal %) "never fire")) valid)))
    (is (= [] (take 10 (remove agree? (map damaged valid)))))))

(deftest the-engine-finds-the-ticks-that-spring-finds
  (let [all (cases (Random. 2) 1500 [ZoneOffset/UTC (ZoneId/of "Asia/Kathmandu") (ZoneId/of "-09:30")] expression
                   [any-time any-time month-end month-end month-end])]
    (is (< 1400 (count all)))
    (is (= [] (take 10 (disagreements all spring-tick))))))

(deftest working-days-at-the-ends-of-a-month-agree
  (let [starts (for [n (range 144)] (Instant/from (.plusMonths (ZonedDateTime/parse "2028-01-10T00:00:00Z") n)))]
    (is (= [] (take 10 (disagreements (for [day ["1W" "29W" "30W" "31W" "LW"]]
                                        {:cron (str "0 0 0 " day " * ?"), :zone ZoneOffset/UTC, :starts starts})
                                      spring-tick))))))

(deftest the-manual-describes-the-differences-at-the-ends-of-a-month
  (are [day start spring-date engine-date]
       (let [text (str "0 0 12 " day " * ?")
             from (Instant/parse (str start "T00:00:00Z"))]
         (= [spring-date engine-date]
            (map #(subs (str %) 0 10) [(spring-tick text ZoneOffset/UTC from)
                                       (ffirst (engine-ticks [{:cron text, :starts [from]}]))])))
    "L-28" "2030-01-11" "2030-01-31" "2030-03-03"
    "1W"   "2038-05-02" "2038-06-01" "2038-05-03"
    "31W"  "2027-04-30" "2027-04-30" "2027-05-31"))

(deftest sunday-to-sunday-is-still-the-whole-week
  (let [monday (Instant/parse "2030-01-07T00:00:00Z")]
    (doseq [text ["0 0 12 ? * SUN-SUN" "0 0 12 ? * 7-7"]]
      (is (= "2030-01-13T12:00:00Z" (str (spring-tick text ZoneOffset/UTC monday))))
      (is (= "2030-01-07T12:00:00Z" (str (ffirst (engine-ticks [{:cron text, :starts [monday]}]))))))))

(deftest transitions-move-springs-ticks-only-as-documented
  (let [all (cases (Random. 3) 400 zones
                   #(str (time-fields %) " " (pick % ["* * *" "* * *" "? * SUN" "? * 0L,0#1,0#2" "L-7,L,1-14 * ?"]))
                   [month-end transition transition transition transition])]
    (is (= 400 (count all)))
    (is (= [] (take 10 (disagreements all expected))))))

(deftest the-manual-describes-the-differences-at-transitions
  (let [berlin (ZoneId/of "Europe/Berlin")
        change {3 (Instant/parse "2027-03-28T01:00:00Z"), 10 (Instant/parse "2027-10-31T01:00:00Z")}
        ticks  (fn [text month minutes]
                 (let [^Instant at (change month)
                       start       (.plusSeconds at (* 60 minutes))]
                   (for [tick [(spring-tick text berlin start)
                               (ffirst (engine-ticks [{:cron text, :zone berlin, :starts [start]}]))]]
                     (quot (- (inst-ms tick) (inst-ms at)) 60000))))]
    ;; In minutes from the transition.
    (are [text month start spring-and-engine] (= spring-and-engine (ticks text month start))
      "0 30 2 * * *"   3  -60 [1410 0]
      "0 30 2 * * *"   10 -30 [30 1470]
      "0 */30 2 * * *" 10 -30 [0 0]
      "0 30 1-9 * * *" 10 -30 [30 30])))
