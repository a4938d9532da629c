(ns quorate.impl.queues.schedules.cron
  "Compiles cron expressions and time zones to the bit masks and UTC offsets that the engine evaluates. Five fields are
  read as in Vixie cron, and six as in Spring."
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors])
  (:import (java.time DayOfWeek Instant Month Year ZoneId ZoneOffset)
           (java.time.zone ZoneOffsetTransition)
           (java.util Locale)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private ^:const length-max 1024)
(def ^:private ^:const years "How far ahead a zone's transitions are stored." 100)

(def ^:private macros
  {"@yearly" "0 0 1 1 *", "@annually" "0 0 1 1 *", "@monthly" "0 0 1 * *", "@weekly" "0 0 * * 0",
   "@daily" "0 0 * * *", "@midnight" "0 0 * * *", "@hourly" "0 * * * *"})

(defn- lower-case [x]
  (.toLowerCase (str x) Locale/ROOT))

(defn- names
  "Maps the full and three-letter names of `constants` to their numbers, from 1."
  [constants]
  (into {} (for [[full n] (map vector (map lower-case constants) (next (range)))
                 spelling [full (subs full 0 3)]]
             [spelling n])))

;; `*` begins at `:first`, or else at `:low`. Values repeat after `:period`, so 0 and 7 are the same weekday.
(def ^:private second-field {:label "second", :low 0, :high 59, :period 60})
(def ^:private minute-field {:label "minute", :low 0, :high 59, :period 60})
(def ^:private hour-field {:label "hour", :low 0, :high 23, :period 24})
(def ^:private day-field {:label "day of the month", :low 1, :high 31, :period 31})
(def ^:private month-field {:label "month", :low 1, :high 12, :period 12, :names (names (Month/values))})
(def ^:private weekday-field
  {:label "day of the week", :low 0, :high 7, :period 7, :names (assoc (names (DayOfWeek/values)) "sun" 0 "sunday" 0)})

(def ^:private spring-weekday-field
  "Spring's week runs from Monday to Sunday, except that Sunday comes first at the start of a range."
  (assoc weekday-field :first 1, :names (names (DayOfWeek/values)), :spring? true))

(def ^:private five-fields [minute-field hour-field day-field month-field weekday-field])

(defn- refuse! [expression & reason]
  (throw (errors/error :raft/invalid
                       (str "The cron expression " (pr-str expression) " is invalid: " (apply str reason) ".")
                       {:key :cron})))

;; ---------------------------------------------------------------------------------------------------------- fields

(defn- bounded
  "The integer in `text` if it is within the bounds, otherwise nil."
  [text ^long low ^long high]
  (when (re-matches #"[0-9]{1,4}" text)
    (let [n (Long/parseLong text)]
      (when (and (<= low n) (<= n high)) n))))

(defn- value [expression {:keys [label low high names]} text]
  (or (get names text)
      (bounded text low high)
      (refuse! expression "the " label " must be from " low " to " high (when names " or a three-letter name")
               ", not " (pr-str text))))

(defn- bounds
  "The first and last value of the range `from`-`to`. The last is beyond the field's highest if the range wraps."
  [expression {:keys [period spring?] :as field} from to]
  (let [start (long (value expression field from))
        start (if (and spring? (== 7 start)) 0 start)
        end   (long (value expression field to))]
    [start (if (<= start end) end (+ end (long period)))]))

(defn- values
  "The values that one element of a field's list selects."
  [expression {:keys [label ^long low ^long high ^long period] :as field} element]
  (let [[_ from to step] (or (re-matches #"(?:\*|(\w+)(?:-(\w+))?)(?:/(\w+))?" element)
                             (refuse! expression "the " label " " (pr-str element)
                                      " must have one of the forms *, a, a-b, */n, a/n and a-b/n"))
        [start end] (cond
                      to    (bounds expression field from to)
                      from  (let [n (value expression field from)] [n (if step high n)])
                      :else [(:first field low) high])
        span        (inc (- high low))]
    (map (fn [^long n] (+ low (rem (- n low) period)))
         (range start (inc (long end))
                (or (bounded (or step "1") 1 span)
                    (refuse! expression "the step of the " label " must be from 1 to " span
                             "; use :every-ms for other intervals"))))))

(defn- elements [text]
  (str/split text #"," -1))

(defn- mask [expression field text]
  (reduce bit-set 0 (mapcat #(values expression field %) (elements text))))

(defn- check-date! [expression days months]
  (when-not (some (fn [^Month month]
                    (and (bit-test months (.getValue month))
                         (<= (Long/numberOfTrailingZeros (long days)) (.maxLength month))))
                  (Month/values))
    (refuse! expression "none of its months has such a day, so it would never fire")))

;; ------------------------------------------------------------------------------------------------------ six fields

(defn- day-bits
  "The `[mask bits]` that an element of the day of the month selects."
  [expression element]
  (let [[_ before-last] (re-matches #"l-(.*)" element)
        [_ nearest]     (re-matches #"([0-9]+)w" element)]
    (cond
      (= "l" element)  [:from-end [0]]
      (= "lw" element) [:nearest [0]]
      before-last      [:from-end [(or (bounded before-last 1 30)
                                       (refuse! expression "the n of L-n must be from 1 to 30"))]]
      nearest          [:nearest [(value expression day-field nearest)]]
      :else            [:days (values expression day-field element)])))

(defn- weekday-bits
  "The `[mask bits]` that an element of the day of the week selects."
  [expression element]
  (if-let [[_ weekday ordinal] (re-matches #"(\w+)(?:l|#(.*))" element)]
    (let [n (if ordinal (or (bounded ordinal 1 5) (refuse! expression "the n of d#n must be from 1 to 5")) 0)]
      [:nth [(+ (* 8 (rem (long (value expression weekday-field weekday)) 7)) (long n))]])
    [:weekdays (values expression spring-weekday-field element)]))

(defn- day-masks [expression bits-of text]
  (reduce (fn [masks [k bits]] (update masks k #(reduce bit-set (or % 0) bits)))
          {}
          (map #(bits-of expression %) (elements (if (= "?" text) "*" text)))))

(defn- parse-six [expression [seconds minutes hours days months weekdays]]
  (let [masks (merge {:seconds   (mask expression second-field seconds)
                      :minutes   (mask expression minute-field minutes)
                      :hours     (mask expression hour-field hours)
                      :months    (mask expression month-field months)
                      :either?   false
                      :interval? (some? (re-find #"[-*/]" (str seconds minutes hours)))}
                     (day-masks expression day-bits days)
                     (day-masks expression weekday-bits weekdays))]
    (when-not (or (:from-end masks) (:nearest masks))
      (check-date! expression (:days masks) (:months masks)))
    (merge {:days 0, :weekdays 0, :from-end 0, :nearest 0, :nth 0} masks)))

;; ----------------------------------------------------------------------------------------------------- expressions

(defn- parse-five [expression [_ _ day-text _ weekday-text :as parts]]
  (when (or (re-find #"\?|\bl|[0-9]w" day-text) (re-find #"[?#]|l\b" weekday-text))
    (refuse! expression "?, L, W and # in the day of the month or week need six fields; begin with 0 for the second"))
  (let [[minutes hours days months weekdays] (mapv #(mask expression %1 %2) five-fields parts)
        ;; As in Vixie cron, a field that starts with * counts as unrestricted, even with a step.
        either? (not-any? #(str/starts-with? % "*") [day-text weekday-text])]
    (when-not either?
      (check-date! expression days months))
    {:minutes minutes, :hours hours, :days days, :months months, :weekdays weekdays, :either? either?}))

(defn parse
  "Returns the bit masks `:minutes :hours :days :months :weekdays` (bit 0 is Sunday), and `:either?`, true if a date
  need only match one of the two day fields. Six fields add `:seconds :from-end :nearest :nth :interval?`; see the
  engine's `recurrence.rs`, which also finds the less obvious expressions that never fire. Throws ex-info
  `:raft/invalid`."
  [expression]
  (when-not (and (string? expression) (<= (count expression) length-max))
    (throw (errors/error :raft/invalid
                         (str ":cron must be a string of at most " length-max " characters, such as \"0 3 * * *\".")
                         {:key :cron})))
  (let [text  (lower-case (str/trim expression))
        parts (str/split (get macros text text) #"\s+")]
    (case (count parts)
      5 (parse-five expression parts)
      6 (parse-six expression parts)
      7 (refuse! expression "Quartz's seventh field, the year, is not supported. Remove it, and write weekdays as"
                 " names: Quartz numbers them from 1 for Sunday, but here 1 is Monday")
      (refuse! expression "it must have five fields (" (str/join ", " (map :label five-fields))
               "), or six with the second first, or be one of " (str/join ", " (sort (keys macros)))))))

;; ----------------------------------------------------------------------------------------------------------- zones

(defn offsets
  "The UTC offsets of `zone` in seconds: `:offset` at the start of the year before `year`, and the later `:transitions`
  as `[epoch-seconds offset-after]`. Starting at a year boundary lets all processes compile the same table."
  [^ZoneId zone ^Year year]
  (let [rules (.getRules zone)
        start (-> year (.minusYears 1) (.atDay 1) (.atStartOfDay ZoneOffset/UTC))
        end   (.toEpochSecond (.plusYears start years))
        after (fn [^Instant t] (.nextTransition rules t))]
    {:offset      (.getTotalSeconds (.getOffset rules (.toInstant start)))
     :transitions (into []
                        (comp (take-while (fn [^ZoneOffsetTransition t] (and t (< (.toEpochSecond t) end))))
                              (take abi/cron-transitions-max)
                              (map (fn [^ZoneOffsetTransition t]
                                     [(.toEpochSecond t) (.getTotalSeconds (.getOffsetAfter t))])))
                        (iterate #(after (.getInstant ^ZoneOffsetTransition %)) (after (.toInstant start))))}))
