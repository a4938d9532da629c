(ns quorate.released.cron
  "The cron parser of 0.4.0. Never change it: what it accepts must keep its meaning."
  (:require [clojure.string :as str]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire])
  (:import (java.time Month)
           (java.util Locale)))

(set! *warn-on-reflection* true)

(def ^:private ^:const length-max 1024)

(def ^:private macros
  {"@yearly" "0 0 1 1 *", "@annually" "0 0 1 1 *", "@monthly" "0 0 1 * *", "@weekly" "0 0 * * 0",
   "@daily" "0 0 * * *", "@midnight" "0 0 * * *", "@hourly" "0 * * * *"})

(def ^:private fields
  [{:label "minute", :low 0, :high 59}
   {:label "hour", :low 0, :high 23}
   {:label "day of the month", :low 1, :high 31}
   {:label "month", :low 1, :high 12
    :names (zipmap ["jan" "feb" "mar" "apr" "may" "jun" "jul" "aug" "sep" "oct" "nov" "dec"] (range 1 13))}
   {:label "day of the week", :low 0, :high 7
    :names (zipmap ["sun" "mon" "tue" "wed" "thu" "fri" "sat"] (range))}])

(defn- refuse! [expression & reason]
  (throw (errors/error :raft/invalid
                       (str "The cron expression " (pr-str expression) " is invalid: " (apply str reason) ".")
                       {:key :cron})))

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

(defn- values
  "The values that one element of a field's list selects."
  [expression {:keys [label low high] :as field} element]
  (let [[_ from to step] (or (re-matches #"(?:\*|(\w+)(?:-(\w+))?)(?:/(\w+))?" element)
                             (refuse! expression "the " label " " (pr-str element)
                                      " must have one of the forms *, a, a-b, */n, a/n and a-b/n"))
        start (long (if from (value expression field from) low))
        end   (long (cond
                      (and (= "sun" to) (= 7 high) (pos? start)) 7
                      to                    (value expression field to)
                      (and from (not step)) start
                      :else                 high))
        span  (inc (- (long high) (long low)))]
    (when (> start end)
      (refuse! expression "the range " (pr-str element) " runs backwards; split it into two ranges"))
    (range start (inc end)
           (or (bounded (or step "1") 1 span)
               (refuse! expression "the step of the " label " must be from 1 to " span
                        "; use :every-ms for other intervals")))))

(defn- mask [expression field text]
  (reduce bit-set 0 (mapcat #(values expression field %) (str/split text #"," -1))))

(defn- has-date? [days months]
  (some (fn [^Month month]
          (and (bit-test months (.getValue month))
               (<= (Long/numberOfTrailingZeros (long days)) (.maxLength month))))
        (Month/values)))

(defn parse
  "Returns the bit masks `:minutes :hours :days :months :weekdays` (bit 0 is Sunday), and `:either?`, true if a date
  need only match one of the two day fields. Throws ex-info `:raft/invalid`."
  [expression]
  (when-not (and (string? expression) (<= (count expression) length-max))
    (throw (errors/error :raft/invalid
                         (str ":cron must be a string of at most " length-max " characters, such as \"0 3 * * *\".")
                         {:key :cron})))
  (let [text  (.toLowerCase (str/trim expression) Locale/ROOT)
        parts (str/split (get macros text text) #"\s+")]
    (when-not (= (count fields) (count parts))
      (refuse! expression "it must have five fields (" (str/join ", " (map :label fields)) ") or be one of "
               (str/join ", " (sort (keys macros)))))
    (let [[minutes hours days months weekdays] (mapv #(mask expression %1 %2) fields parts)
          ;; As in Vixie cron, a field that starts with * counts as unrestricted, even with a step.
          either? (not-any? #(str/starts-with? (nth parts %) "*") [2 4])]
      (when-not (or either? (has-date? days months))
        (refuse! expression "none of its months has such a day, so it would never fire"))
      {:minutes  minutes
       :hours    hours
       :days     days
       :months   months
       :weekdays (cond-> (bit-clear weekdays 7) (bit-test weekdays 7) (bit-set 0))
       :either?  either?})))

(defn recurrence
  "The stored form of `expression` in the zone named `zone`, which has these offsets."
  [expression zone {:keys [offset transitions]}]
  (let [{:keys [minutes hours days months weekdays either?]} (parse expression)
        out (-> (wire/sink) (wire/u8! 2)
                (wire/u64! minutes) (wire/u32! hours) (wire/u32! days) (wire/u16! months) (wire/u8! weekdays)
                (wire/u8! (if either? 1 0)) (wire/u32! offset) (wire/u16! (count transitions)))]
    (doseq [[at offset] transitions]
      (-> out (wire/u64! at) (wire/u32! offset)))
    (wire/built (wire/blob! out (codec/encode {:cron expression, :zone zone})))))
