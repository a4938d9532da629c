(ns quorate.ring.monitoring.queue-metrics
  "Metrics of the queues, logs and locks that a token may monitor. They come from the local replica, without a quorum."
  (:require [clojure.string :as str]
            [clojure.tools.logging :as log]
            [quorate.impl.futures :refer [all complete-after done otherwise then]]
            [quorate.impl.log-queue :as log-queue]
            [quorate.ring.access :as access]
            [quorate.ring.monitoring.metrics :as metrics]
            [quorate.spi :as spi]
            [quorate.spi.inspection :as inspection]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(def ^:private names-max "How many queues, logs and locks get series, each." 200)
(def ^:private brief-lock-ms "Locks may be as many as a program's users, so only longer holds get a series." 60000)
(def ^:private budget-ms "How long a scrape may spend on them." 2000)

(def ^:private series
  "A name that ends in _total is a counter's."
  {:queues [["quorate_queue_jobs" "Jobs in the queue, in any state." :count]
            ["quorate_queue_ready_jobs" "Jobs that wait for a worker." :ready]
            ["quorate_queue_held_jobs" "Jobs that workers hold." :held]
            ["quorate_queue_retrying_jobs" "Jobs that have failed and wait for their next attempt." :retrying]
            ["quorate_queue_blocked_jobs" "Jobs that wait for an earlier job with their ordering key." :blocked]
            ["quorate_queue_paused" "1 if the queue is paused." #(if (:paused? %) 1 0)]
            ["quorate_queue_completed_total" "Jobs acknowledged in the whole cluster." :completed]
            ["quorate_queue_failed_total" "Attempts retried or dead-lettered in the whole cluster." :failed]
            ["quorate_queue_oldest_job_age_seconds" "How long the next ready job has waited."
             #(/ (double (:oldest-age-ms % 0)) 1e3)]
            ["quorate_queue_oldest_held_job_age_seconds" "The longest time for which a job has been held."
             #(/ (double (:oldest-held-age-ms % 0)) 1e3)]
            ["quorate_queue_dead_letters" "Jobs in the queue's dead-letter queue." :dead]]
   :logs   [["quorate_log_entries" "Entries that the log retains." :count]
            ["quorate_log_reader_lag" "Entries that the log's slowest reader has not consumed." :lag]
            ["quorate_log_unconfigured" "1 if the log has no stored options, and is therefore never trimmed."
             #(if (:unconfigured? %) 1 0)]]
   :locks  [["quorate_lock_held_seconds"
             (str "How long the lock has been held, if over a minute; leader elections do not count. The series without"
                  " a name has the longest of the locks that the token may not read.")
             #(/ (double %) 1e3)]]})

(defn- label [kv kind x]
  ;; Prometheus rejects duplicate series, so a string that could be another name's EDN keeps its quotes.
  (let [plain? (and (string? x) (re-find #"^[\p{L}_]" x) (not (#{"nil" "true" "false"} x)))]
    (str "{" (case kind :queues "queue", :logs "log", :locks "lock") "=\""
         (str/escape (if plain? x (spi/write-edn kv x)) {\\ "\\\\", \" "\\\"", \newline "\\n"})
         "\"}")))

(defn- dead-letter-queue?
  "Default dead-letter queues count towards their source. No worker is expected to drain them."
  [kind x]
  (and (= :queues kind) (vector? x) (= [:dead] (rest x))))

(defn- collect!
  "Adds summaries to the atom `found`, by label, while `(in-time?)`. Returns true if none was left out. Blocks."
  [found kv grant kind in-time?]
  (reduce (fn [_ x]
            (cond (not (in-time?))                              (reduced false)
                  (dead-letter-queue? kind x)                   true
                  (not (access/may-use? grant :monitor kind x)) true
                  (<= (long names-max) (count @found))          (reduced false)
                  :else (do (swap! found assoc (label kv kind x) (inspection/summary kv kind x))
                            true)))
          true
          (inspection/names kv kind {:consistency :local, :timeout-ms budget-ms})))

(defn- collect-locks!
  "Like [[collect!]]. The grant for metrics does not reveal the names of locks."
  [found kv grant kind in-time?]
  (swap! found assoc "" 0)
  (reduce (fn [_ {lock-name :name, :keys [held-ms]}]
            (when (<= (long brief-lock-ms) (long held-ms))
              (let [readable? (access/may-use? grant :read kind lock-name)]
                (cond (and readable? (<= (count @found) (long names-max)))
                      (swap! found assoc (label kv kind lock-name) held-ms)

                      (or readable? (:metrics? grant))
                      (swap! found update "" max held-ms))))
            (or (in-time?) (reduced false)))
          true
          (inspection/held-locks kv {:consistency :local, :timeout-ms budget-ms})))

(defn- families [kind found]
  (str/join (for [[metric help value] (when (seq found) (series kind))]
              (metrics/family metric help (if (str/ends-with? metric "_total") "counter" "gauge")
                              (for [[labels summary] found]
                                ["" labels (or (value summary) 0)])))))

(defn- sample
  "A future of `{:kind :text :complete?}`. It never fails: the other metrics matter most when the store is unreadable."
  [kv grant kind ^long ms]
  (let [found    (atom (sorted-map))
        began    (System/nanoTime)
        in-time? #(< (- (System/nanoTime) began) (* ms 1000000))]
    (-> (spi/run-blocking! kv #((if (= :locks kind) collect-locks! collect!) found kv grant kind in-time?))
        (otherwise (fn [thrown]
                     (log-queue/later
                      (log/warn (str "The metrics of " (name kind) " are incomplete: " (ex-message thrown))))
                     false))
        (complete-after false ms)
        (then (fn [complete?] {:kind kind, :text (families kind @found), :complete? complete?})))))

(defn- text [samples]
  (str (str/join (map :text samples))
       (metrics/family "quorate_metrics_truncated" "1 if some queues, logs or locks are missing from this scrape."
                       "gauge"
                       (for [{:keys [kind complete?]} samples]
                         ["" (str "{kind=\"" (name kind) "\"}") (if complete? 0 1)]))))

(defn exposition
  "A future of the metrics as text; of nil while the server starts, and for a node without a store."
  [{{:keys [kv]} :store, :keys [grant command-timeout-ms operations-only?]}]
  (if (and kv (not operations-only?))
    (let [ms (min (long budget-ms) (quot (long command-timeout-ms) 2))]
      (then (all (mapv #(sample kv grant % ms) (keys series))) text))
    (done nil)))
