(ns quorate.schedules-test
  "Recurring jobs and the cron compiler."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.queues.schedules.cron :as cron]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.time DayOfWeek Instant LocalDate LocalDateTime Month ZoneId ZoneOffset)
           (java.util Random)))

(set! *warn-on-reflection* true)

(use-fixtures :once (qt/cluster-fixture 3 {:default-command-timeout 60000, :session-ms 120000, :timeout-ms 3000}))

(defn- store [] (qt/node qt/*cluster* "a"))

;; ------------------------------------------------------------------------------------------------------------ cron

(defn- between [^Random random low high]
  (+ low (.nextInt random (int (inc (- high low))))))

(defn- pick [random xs]
  (nth xs (between random 0 (dec (count xs)))))

(defn- random-field
  "`[text values]`."
  [random low high spell]
  (let [text    #(pick random [(str %) (spell %)])
        element (fn []
                  (let [a    (between random low high)
                        b    (between random a high)
                        step (between random 1 7)]
                    (pick random [["*" (range low (inc high))]
                                  [(text a) [a]]
                                  [(text b) [b]]
                                  [(str "*/" step) (range low (inc high) step)]
                                  [(str (text a) "/" step) (range a (inc high) step)]
                                  [(str (text a) "-" (text b)) (range a (inc b))]
                                  [(str (text a) "-" (text b) "/" step) (range a (inc b) step)]])))
        parts   (vec (repeatedly (pick random [1 1 1 2 3]) element))]
    [(str/join "," (map first parts)) (set (mapcat second parts))]))

(defn- model [fields]
  (-> (zipmap [:minutes :hours :days :months :weekdays] (map (comp set second) fields))
      (update :weekdays (fn [days] (set (map #(mod % 7) days))))
      (assoc :text (str/join " " (map first fields))
             :either? (not-any? #{\*} [(ffirst (fields 2)) (ffirst (fields 4))]))))

(defn- random-cron [random]
  (model [(random-field random 0 59 #(str "0" %))
          (random-field random 0 23 str)
          (random-field random 1 31 str)
          (random-field random 1 12 #(subs (str (Month/of %)) 0 3))
          (random-field random 0 7 #(case (long %) 0 "Sun", 7 "7", (subs (str (DayOfWeek/of %)) 0 3)))]))

(defn- dates
  "The matching dates of the 60 years from `start`, by trying each."
  [{:keys [days months weekdays either?]} ^LocalDate start]
  (for [n (range (* 60 366))
        :let [date    (.plusDays start n)
              day?    (days (long (.getDayOfMonth date)))
              weekday (weekdays (mod (.getValue (.getDayOfWeek date)) 7))]
        :when (and (months (long (.getMonthValue date))) (if either? (or day? weekday) (and day? weekday)))]
    date))

(defn- ticks-on [{:keys [hours minutes]} ^ZoneId zone ^LocalDate date]
  (sort (for [hour hours, minute minutes
              :let [time    (.atTime date (int hour) (int minute))
                    offsets (.getValidOffsets (.getRules zone) time)]
              tick (if (empty? offsets)
                     [(.getInstant (.getTransition (.getRules zone) time))]
                     (take (if (= 24 (count hours)) 2 1) (map #(.toInstant time ^ZoneOffset %) offsets)))]
          tick)))

(defn- next-tick [expression ^ZoneId zone ^Instant after]
  (some (fn [date] (first (filter #(.isAfter ^Instant % after) (ticks-on expression zone date))))
        (dates expression (.minusDays (LocalDate/ofInstant after zone) 1))))

(defn- fires? [expression]
  (seq (dates expression (LocalDate/of 2024 1 1))))

(deftest random-expressions-compile-to-the-values-they-were-made-from
  (let [random (Random. 1)]
    (doseq [{:keys [text] :as expression} (repeatedly 1000 #(random-cron random))]
      (if (fires? expression)
        (is (= (dissoc expression :text)
               (update-vals (cron/parse text) (fn [x] (if (boolean? x) x (set (filter #(bit-test x %) (range 64)))))))
            text)
        (is (= :raft/invalid (error-of (cron/parse text))) text)))))

(deftest damaged-expressions-are-refused-or-stay-within-range
  (let [random (Random. 2)]
    (dotimes [_ 1000]
      (let [text (str/join (update (vec (:text (random-cron random))) (between random 0 8)
                                   #(str (pick random ["" %]) (pick random ["" "-" "/" "," "*" " " "0" "999" "é"]))))]
        (is (or (= :raft/invalid (error-of (cron/parse text)))
                (every? (fn [[k bits]] (< 0 (k (cron/parse text)) (bit-shift-left 1 bits)))
                        {:minutes 60, :hours 24, :days 32, :months 13, :weekdays 7}))
            text)))))

(deftest macros-and-edge-cases
  (are [a b] (= (cron/parse a) (cron/parse b))
    "@DAILY" "0 0 * * *", "@hourly" " 0\t*  * * * ", "@weekly" "0 0 * * 7", "@monthly" "0 0 1 * *"
    "@yearly" "0 0 1 jan *", "0 0 * * fri-sun" "0 0 * * 0,5,6")
  (are [text reason] (thrown-with-msg? ExceptionInfo reason (cron/parse text))
    "" #"five fields", "0 0 0 0" #"five fields", "@reboot" #"@daily", "60 * * * *" #"minute must be from 0 to 59"
    "*/0 * * * *" #"step", "*/90 * * * *" #":every-ms", "1, * * * *" #"forms"
    "0 0 30 feb *" #"never fire", "0 0 L * *" #"need six fields", "0 0 * * 5#2" #"need six fields"
    "0 0 0 ? * 2 2030" #"Quartz's seventh field, the year.*1 for Sunday", "60 * * * * *" #"second must be from 0 to 59"
    "0 0 0 31 apr ?" #"never fire", "0 0 0 L-31 * ?" #"L-n", "0 0 0 ? * 1#6" #"d#n", "0 0 0 32W * ?" #"from 1 to 31"))

(deftest ranges-wrap-and-names-can-be-written-in-full
  (doseq [seconds ["" "0 "]]
    (are [a b] (= (cron/parse (str seconds a)) (cron/parse (str seconds b)))
      "* 22-2 * * *"                       "* 22,23,0,1,2 * * *"
      "50-10/7 21-6/4 * * *"               "50-57/7,4 21,1,5 * * *"
      "0 0 30-2 nov-feb *"                 "0 0 30,31,1,2 11,12,1,2 *"
      "0 0 28-3/2 10-4/3 *"                "0 0 28,30,1,3 10,1,4 *"
      "0 0 * * fri-mon"                    "0 0 * * 5,6,0,1"
      "0 0 * * fri-tue/2"                  "0 0 * * 5,0,2"
      "0 0 * * 7-2"                        "0 0 * * 0,1,2"
      "0 0 * * 6-0"                        "0 0 * * 6,7"
      "0 0 * January,JULY Saturday-Sunday" "0 0 * 1,7 6,0"
      "0 0 * april-May sunday-wednesday"   "0 0 * 4,5 0-3"))
  (is (= (cron/parse "0 0 0 lw * FridayL,monday#2") (cron/parse "0 0 0 LW * 5L,1#2"))))

(def ^:private zones
  (mapv #(ZoneId/of %) ["UTC" "Europe/Berlin" "America/New_York" "America/Santiago" "Australia/Lord_Howe"
                        "Asia/Kathmandu" "Africa/Casablanca" "Pacific/Kiritimati" "-09:30"]))

(defn- around-transitions
  "Expressions for single local times around the zone's next two transitions."
  [^ZoneId zone]
  (let [one (.nextTransition (.getRules zone) (Instant/now))
        two (when one (.nextTransition (.getRules zone) (.getInstant one)))]
    (for [^LocalDateTime edge (when two [(.getDateTimeBefore one) (.getDateTimeBefore two)])
          minutes [-61 -15 0 15 61]
          :let [t (.plusMinutes edge minutes)]]
      (model (conj (mapv (fn [n] [(str n) [(long n)]])
                         [(.getMinute t) (.getHour t) (.getDayOfMonth t) (.getMonthValue t)])
                   ["*" (range 7)])))))

(deftest the-engine-agrees-with-java-time-on-the-next-tick
  (let [queue  (q/queue (store) :oracle)
        random (Random. 3)]
    (doseq [zone zones
            :let [expressions (concat (around-transitions zone) (filter fires? (repeatedly 20 #(random-cron random))))
                  ;; The engine read its clock at some point in between.
                  before      (.minusSeconds (Instant/now) 5)
                  ticks       (mapv deref (mapv #(q/schedule! queue (random-uuid) nil {:cron (:text %), :zone zone})
                                                expressions))
                  after       (Instant/now)]
            [expression ^Instant tick] (map vector expressions ticks)]
      (is (.isAfter tick before))
      (is (= (next-tick expression zone (first (sort [after (.minusMillis tick 1)]))) tick)
          (str (:text expression) " in " zone " at " after)))
    @(q/delete! queue)))

;; ------------------------------------------------------------------------------------------------------- schedules

(deftest each-tick-is-enqueued-once-across-processes-and-a-leader-change
  (let [cluster qt/*cluster*
        leader  (qt/until-leader cluster)
        queue   (q/queue (qt/node cluster (first (remove #{leader} (qt/servers cluster)))) :ticks)
        all!    (fn [] (doseq [server (qt/servers cluster)]
                         (q/schedule!! (q/queue (qt/node cluster server) :ticks) :tick :work {:every-ms 1000})))
        ;; Acknowledging frees the id, so deduplication cannot hide a second job for the tick.
        take!   #(let [job (q/take!! queue {:timeout-ms 60000})]
                   (q/done!! job)
                   (conj (:id job) @job))
        jobs    [(do (all!) (take!)) (do (all!) (take!)) (do (qt/restart! cluster leader) (all!) (take!)) (take!)]]
    (is (apply < (map second jobs)))
    (is (= #{[:tick 0 :work]} (set (map #(update % 1 mod 1000) jobs))))
    (is (inst? (:last (first (q/schedules queue)))))
    (is (= [true false] [(q/unschedule!! queue :tick) (q/unschedule!! queue :tick)]))))

(deftest schedules-are-listed-replaced-and-deleted
  (let [queue (q/queue (store) :listed)
        start (Instant/parse "2100-01-01T00:00:00Z")
        later {:every-ms 5000, :start-at start}]
    (is (= [[] false false] [(q/schedules queue) (q/unschedule!! queue :a) (q/exists? queue)]))
    (is (= start (q/schedule!! queue :a 1 later) (q/schedule!! queue :a 2 later)))
    (let [b (q/schedule!! queue :b nil {:cron "0 0 29 2 *", :zone "Europe/Berlin"})
          c (q/schedule!! queue :c [3] {:cron "0 0 29 2 *"})]
      (is (= [(assoc later :id :a, :value 2, :next start, :last nil)
              {:id :b, :value nil, :next b, :last nil, :cron "0 0 29 2 *", :zone "Europe/Berlin"}
              {:id :c, :value [3], :next c, :last nil, :cron "0 0 29 2 *", :zone "UTC"}]
             (q/schedules (q/queue (qt/node qt/*cluster* "b") :listed)))))
    (testing "in a transaction, and under a lock"
      (d/dosync (store) (q/unschedule! queue :a) (q/schedule! queue :d 4 later))
      (let [grant (l/acquire!! (store) :scheduler)]
        @(l/release! grant)
        (is (= :locks/lost (error-of (q/schedule!! queue :e 5 (assoc later :while grant))))))
      (is (= [:b :c :d] (map :id (q/schedules queue)))))
    @(q/delete! queue)
    (is (= [] (q/schedules queue)))
    (doseq [opts [nil {:every-ms 999} {:every-ms 1000, :cron "@daily"} {:every-ms 1000, :zone "UTC"}
                  {:every-ms 1000, :start-at 5} {:cron "@daily", :start-at start} {:cron "@daily", :zone "Mars"}]]
      (is (= :raft/invalid (error-of (q/schedule!! queue :a 1 opts))) (pr-str opts)))))

(def ^:private far-off {:every-ms 5000, :start-at (Instant/parse "2100-01-01T00:00:00Z")})

(defn- take-now [queue]
  (q/take!! queue {:timeout-ms 60000}))

(deftest six-fields-tick-by-the-second-and-are-listed
  (let [queue (q/queue (store) :six)
        even  {:cron "*/2 * * ? * *", :zone "Europe/Berlin"}]
    (q/schedule!! queue :even 1 even)
    (let [job (take-now queue)]
      (is (= [1 :even 0] [@job (first (:id job)) (mod (second (:id job)) 2000)]))
      (q/done!! job))
    (is (= [(assoc even :id :even, :value 1)] (map #(dissoc % :next :last) (q/schedules queue))))
    (doseq [never ["0 0 0 L-29 feb ?" "0 0 0 1 * mon#2" "0 0 0 LW * sun" "0 0 0 31W apr ?"]]
      (is (thrown-with-msg? ExceptionInfo #"never run" (q/schedule!! queue :never 1 {:cron never})) never))
    @(q/delete! queue)))

(deftest ticks-are-skipped-while-the-previous-job-is-unfinished
  (let [queue (q/queue (store) :skipping)
        _     (q/schedule!! queue :a 1 {:every-ms 1000, :skip-if-unfinished? true})
        job   (take-now queue)
        shown #(first (q/schedules queue))
        seen  (:next (shown))]
    (is (true? (:skip-if-unfinished? (shown))))
    (eventually #(.isAfter ^Instant (:next (shown)) seen))
    (is (= [(:id job)] (map :id (:jobs (q/jobs queue)))))
    (is (nil? (q/run-schedule!! queue :a)))
    (q/done!! job)
    (let [later (take-now queue)]
      (is (< (inst-ms seen) (second (:id later))))
      (q/schedule!! queue :a 1 (assoc far-off :skip-if-unfinished? false))
      (is (not (contains? (shown) :skip-if-unfinished?)))
      (is (some? (q/run-schedule!! queue :a)))
      (q/done!! later))
    @(q/delete! queue)))

(deftest a-schedule-can-be-run-now
  (let [queue (q/queue (store) :now {:limit {:count 2}})
        tick  (q/schedule!! queue :a :work far-off)
        ids   (mapv deref [(q/run-schedule! queue :a) (q/run-schedule! queue :a)])]
    (is (= [:a :a] (map first (distinct ids))))
    (is (= :queues/full
           (error-of (q/run-schedule!! queue :a))
           (error-of (d/dosync (store) (q/run-schedule! queue :a)))))
    (is (= (zipmap ids (repeat :work))
           (into {} (repeatedly 2 #(let [job (take-now queue)] (q/done!! job) [(:id job) @job])))))
    (is (= [[tick nil]] (map (juxt :next :last) (q/schedules queue))))
    (is (thrown-with-msg? ExceptionInfo #"no schedule :b" (q/run-schedule!! queue :b)))
    (let [grant (l/acquire!! (store) :runner)]
      @(l/release! grant)
      (is (= :locks/lost
             (error-of (q/run-schedule!! queue :a {:while grant}))
             (error-of (d/dosync (store) (q/run-schedule! queue :a {:while grant}))))))
    (testing "in a transaction"
      (is (= :raft/invalid
             (error-of (d/dosync (store) (q/put! queue 1) (q/run-schedule! queue :b)))
             (error-of (d/dosync (store) (q/unschedule! queue :a) (q/run-schedule! queue :a)))))
      (is (empty? (:jobs (q/jobs queue))))
      (d/dosync (store) (q/run-schedule! queue :a) (q/schedule! queue :b :new far-off) (q/run-schedule! queue :b))
      (is (= [:work :new] (map :value (:jobs (q/jobs queue))))))
    @(q/delete! queue)))
