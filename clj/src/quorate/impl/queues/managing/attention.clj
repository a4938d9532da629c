(ns quorate.impl.queues.managing.attention
  "Decides from a queue's summary why it needs an operator's attention. The thresholds match the shipped alerts.")

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private no-worker-ms "Consumers over HTTP or with take! do not register, and get this long to take a job." 5000)
(def ^:private stalled-ms 900000)
(def ^:private held-too-long-ms 3600000)
(def ^:private ^:const failures-min "So many failures in a row make a queue failing that used to work." 3)

(defn- failing? [{:keys [completed failed failed-in-a-row dead], jobs :count, :or {failed-in-a-row 0}}]
  (and (pos? (+ (long jobs) (long dead)))
       (if (zero? (long completed)) (pos? (long failed)) (<= failures-min (long failed-in-a-row)))))

(defn reasons
  "The reasons, most urgent first. No worker is expected for a queue whose next job is a dead `letter?`."
  [{:keys [workers held dead paused? oldest-age-ms oldest-held-age-ms] :as summary} letter?]
  (let [exceeds?   (fn [ms limit-ms] (and ms (<= (long limit-ms) (long ms))))
        waits?     #(and (not paused?) (not letter?) (exceeds? oldest-age-ms %))
        no-worker? (and (= 0 workers held) (waits? no-worker-ms))]
    (cond-> []
      (failing? summary)                             (conj "failing")
      no-worker?                                     (conj "no_worker")
      (exceeds? oldest-held-age-ms held-too-long-ms) (conj "held_too_long")
      (and (not no-worker?) (waits? stalled-ms))     (conj "stalled")
      (pos? (long dead))                             (conj "dead_letters")
      paused?                                        (conj "paused"))))
