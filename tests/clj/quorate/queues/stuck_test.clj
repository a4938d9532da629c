(ns quorate.queues.stuck-test
  "Each way in which a job, schedule or lock can be stuck or lost, with the log line, the metric and the alert that show
  it. Every row happens on a real node, and Prometheus evaluates the shipped rules on that node's metrics."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.managing.attention :as attention]
            [quorate.impl.queues.workers.slow-jobs :as slow-jobs]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.queues.logged :as logged]
            [quorate.queues.support :refer [awaited]]
            [quorate.ring.api :as api]
            [quorate.ring.json :as json]
            [quorate.ring.monitoring.attention-log :as attention-log]
            [quorate.ring.monitoring.queue-metrics :as queue-metrics]
            [quorate.skips :as skips]
            [quorate.test :as qt])
  (:import (java.io Closeable File)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.locks Lock)))

(set! *warn-on-reflection* true)

(defn- impatient [f]
  (with-redefs [slow-jobs/check-ms          100, slow-jobs/brief-ms     100, slow-jobs/slow-ms 3000
                attention/no-worker-ms      100, attention/stalled-ms   100
                attention/held-too-long-ms  100, attention-log/every-ms 500
                attention-log/lock-held-ms  100
                queue-metrics/brief-lock-ms 100, queue-metrics/budget-ms 25000]
    (f)))

(use-fixtures :each logged/fixture impatient)

;; ----------------------------------------------------------------------------------------------------- the ways

(def ^:private ^:dynamic *over* "A future that ends the handlers that hang." nil)

(defn- hanging
  "A handler that ignores interrupts, like a read from a socket."
  []
  (let [^CompletableFuture over *over*]
    (fn [_] (.join over))))

(defn- throwing [_]
  (throw (IllegalStateException. "The database is down.")))

(defn- with-jobs [store queue-name n opts]
  (let [queue (q/queue store queue-name opts)]
    (dotimes [i n] (q/put!! queue i))
    queue))

(defn- scheduled [store queue-name opts]
  (doto (q/queue store queue-name opts)
    (q/schedule!! :tick 0 {:every-ms 1000, :skip-if-unfinished? true})))

(def ^:private an-hour {:retry-ms 3600000, :retry-max-ms 3600000})

(def ^:private held-age "quorate_queue_oldest_held_job_age_seconds")
(def ^:private ready-age "quorate_queue_oldest_job_age_seconds")

(def ^:private ways
  "`(cause! store name)` brings it about for the queue or lock `name`, which stands for NAME in the pattern `:log`."
  [{:name   "handler-hangs"
    :cause! #(q/work! (with-jobs %1 %2 1 nil) (hanging))
    :log    "of the queue NAME .* has been running for \\d+ s. If it hangs"
    :metric held-age, :alert "QuorateJobHeldTooLong"}
   {:name   "scheduled-run-hangs"
    :cause! #(q/work! (scheduled %1 %2 nil) (hanging) {:threads 2})
    :log    "of the queue NAME .* Its schedule skips every tick"
    :metric held-age, :alert "QuorateJobHeldTooLong"}
   {:name   "taken-and-forgotten"
    :cause! #(q/take!! (with-jobs %1 %2 1 nil))
    :log    "The queue NAME has a job that has been held for over an hour"
    :metric held-age, :alert "QuorateJobHeldTooLong"}
   {:name   "ordering-key-behind-a-hung-job"
    :cause! (fn [store queue-name]
              (let [queue (q/queue store queue-name)]
                (dotimes [i 2] (q/put!! queue i {:key 7}))
                (q/work! queue (hanging) {:threads 2})))
    :log    "of the queue NAME .* has been running"
    :metric "quorate_queue_blocked_jobs", :alert "QuorateJobHeldTooLong"}
   {:name   "handler-ignores-its-timeout"
    :cause! #(q/work! (with-jobs %1 %2 2 an-hour) (hanging) {:within-ms 100})
    :log    "of the queue NAME .* its handler still occupies a thread"
    :metric ready-age, :alert "QuorateQueueStalled"}
   {:name   "all-workers-busy"
    :cause! #(q/work! (with-jobs %1 %2 2 nil) (hanging))
    :log    "The queue NAME has a job that has waited for over 15 minutes"
    :metric ready-age, :alert "QuorateQueueStalled"}
   {:name   "no-worker"
    :cause! #(with-jobs %1 %2 1 nil)
    :log    "The queue NAME has ready jobs, but no worker"
    :metric ready-age, :alert "QuorateQueueStalled"}
   {:name   "schedule-without-worker"
    :cause! #(scheduled %1 %2 nil)
    :log    "The queue NAME has ready jobs, but no worker"
    :metric ready-age, :alert "QuorateQueueStalled"}
   {:name   "paused"
    :cause! #(q/pause!! (with-jobs %1 %2 1 nil))
    :log    "The queue NAME is paused"
    :metric "quorate_queue_paused", :alert "QuorateQueuePaused"}
   {:name   "every-job-fails"
    :cause! #(q/work! (with-jobs %1 %2 3 an-hour) throwing)
    :log    "The queue NAME fails every job"
    :metric "quorate_queue_retrying_jobs", :alert "QuorateQueueFailing"}
   {:name   "nobody-can-decode"
    :cause! #(q/work! (with-jobs %1 %2 1 nil) (fn [job] (job/decode job throwing)) {:undecodable-ms 3600000})
    :log    "of the queue NAME .* which this process cannot decode"
    :metric "quorate_queue_retrying_jobs", :alert "QuorateQueueFailing"}
   {:name   "last-attempt-fails"
    :cause! #(q/work! (with-jobs %1 %2 1 {:attempts 1}) throwing)
    :log    "of the queue NAME \\(attempt 1\\), which becomes a dead letter: The database is down"
    :metric "quorate_queue_dead_letters", :alert "QuorateDeadLetters"}
   {:name   "last-attempt-times-out"
    :cause! #(q/work! (with-jobs %1 %2 1 {:attempts 1}) (hanging) {:within-ms 100})
    :log    "of the queue NAME \\(attempt 1\\) is now a dead letter"
    :metric "quorate_queue_dead_letters", :alert "QuorateDeadLetters"}
   {:name   "lock-holder-hangs"
    :cause! #(l/acquire!! %1 %2)
    :log    "The lock NAME has been held for over an hour"
    :metric "quorate_lock_held_seconds", :alert "QuorateLockHeldTooLong"}
   {:name   "thread-ends-without-unlocking"
    :cause! (fn [store lock-name] (.start (Thread. #(.lock ^Lock (l/lock store lock-name)))))
    :log    "has ended without unlocking the lock NAME"
    :metric "quorate_lock_held_seconds", :alert "QuorateLockHeldTooLong"}])

(def ^:private ways-when-cut-off
  "These begin on a node that is then cut off, which to the others is the same as its crash."
  [{:name   "session-expires-in-the-last-attempt"
    :cause! (fn [store queue-name]
              (let [began (promise), hang (hanging)]
                (q/work! (with-jobs store queue-name 1 {:attempts 1}) #(do (deliver began true) (hang %)))
                (awaited began)))
    :then!  #(q/work! (q/queue %1 %2) identity)
    :log    "of the queue NAME .* lost contact .* otherwise becomes a dead letter"
    :metric "quorate_queue_dead_letters", :alert "QuorateDeadLetters"}
   {:name   "lock-is-lost"
    :cause! #(l/acquire!! %1 %2)
    :log    "The lock NAME .* may have been lost"
    :metric "quorate_sessions_expired_total", :alert "QuorateSessionsExpired"}
   {:name   "worker-dies"
    :cause! #(q/take!! (with-jobs %1 %2 1 nil))
    :log    "Sessions expired: \\d"
    :metric "quorate_sessions_expired_total", :alert "QuorateSessionsExpired"}])

(def ^:private way-without-room
  {:name   "schedule-waits-for-room"
   :cause! (fn [store queue-name]
             (scheduled store queue-name nil)
             (kv/put!! store :junk (.repeat "x" 100000)))
   :log    "schedules wait"
   :metric "quorate_out_of_space", :alert "QuorateOutOfSpace"})

;; ---------------------------------------------------------------------------------------------------- the check

(defn- node-metric? [way metric]
  (and (= metric (:metric way)) (not (re-find #"^quorate_(queue|lock)_" metric))))

(defn- series-of
  "The samples for the queue or lock of `way`, and its own `:metric` if that is about the whole server. By metric."
  [server way]
  (into {} (for [[_ metric labels value] (re-seq #"(?m)^(quorate_\w+)(\{.*\})? (\S+)$" (api/text server "GET /metrics"))
                 :when (if labels (str/includes? labels (pr-str (:name way))) (node-metric? way metric))]
             [metric {:series (str metric labels), :value (parse-double value)}])))

(defn- left-alone
  "Continues a sample for two hours in which nobody intervenes: ages grow, and the rest stays. An expiry is an event,
  so it happens shortly before the end."
  [[metric {:keys [series value]}]]
  {:series series
   :values (cond (str/ends-with? metric "_expired_total")                       (str "0x115 " value "x4")
                 (and (pos? (double value)) (str/ends-with? metric "_seconds")) (str (bigdec value) "+60x120")
                 :else                                                          (str (bigdec value) "x120"))})

(defn- rule-test [{way-name :name, :keys [alert]} samples]
  (let [firing (str "ALERTS{alertstate='firing'" (some->> alert (format ",alertname='%s'")) "}")]
    {"name"             way-name
     "interval"         "1m"
     "input_series"     (mapv left-alone samples)
     "promql_expr_test" [{"expr"        (str "count(" firing ") or vector(0)")
                          "eval_time"   "2h"
                          "exp_samples" [{"labels" "{}", "value" (if alert 1 0)}]}]}))

(defn- check-alerts [tests]
  (if (zero? (long (:exit (shell/sh "sh" "-c" "command -v promtool"))))
    (let [file (File/createTempFile "stuck" ".yml")]
      (try
        (spit file (json/write {"rule_files" [(.getAbsolutePath (io/file "dev/dist/alerts.yml"))], "tests" tests}))
        (let [{:keys [exit out err]} (shell/sh "promtool" "test" "rules" (str file))]
          (is (= 0 exit) (str out err)))
        (finally (io/delete-file file))))
    (skips/skip! "promtool is not installed (Debian: prometheus)")))

(defn- observe
  "Checks the log line and the metric of `way`, and returns the test of its alert."
  [servers {way-name :name, :keys [log metric] :as way}]
  (testing way-name
    (is (logged/line (re-pattern (str/replace log "NAME" (pr-str way-name)))))
    (let [shows?  #(pos? (double (:value (% metric) 0)))
          samples (eventually (fn [] (first (filter shows? (map #(series-of % way) servers)))))]
      (is samples metric)
      (rule-test way samples))))

(defn- with-cluster [n config f]
  (with-open [^Closeable cluster (clusters/start n (merge api/patient {:log-level :warn} config))]
    (binding [*over* (CompletableFuture.)]
      (try
        (f cluster (qt/node cluster "a") (api/serve (qt/node cluster "a") :admin-token api/admin))
        (finally (.complete ^CompletableFuture *over* nil))))))

(deftest whatever-is-stuck-has-a-log-line-a-metric-and-an-alert
  (with-cluster 1 {:session-ms 600000}
    (fn [_ store server]
      (let [healthy (q/queue store "healthy")
            elected (promise)]
        (q/put!! healthy :tomorrow {:delay-ms 86400000})
        (l/lead! store "healthy" (fn [_] (deliver elected true) @(promise)))
        (awaited elected))
      (doseq [{way-name :name, :keys [cause!]} ways]
        (cause! store way-name))
      (check-alerts (conj (mapv #(observe [server] %) ways)
                          (rule-test {:name "healthy"} (series-of server {:name "healthy"}))))
      (is (= [] (logged/matching #"healthy")) "neither a scheduled job nor a leader is stuck")
      (is (= 1 (count (logged/matching #"\"paused\" is paused"))) "a finding is logged once")
      (testing "a token for metrics learns how long locks are held, but not their names"
        (let [held #(re-seq #"(?m)^quorate_lock_held.*" (api/text (api/with-token server %) "GET /metrics"))]
          (is (re-matches #"quorate_lock_held_seconds (?!0\.0$)\S+" (str/join (held {:metrics true}))))
          (is (= ["quorate_lock_held_seconds 0.0"] (held {:read ["a"]}))))))))

(deftest so-has-whatever-is-lost-with-a-session
  (with-cluster 3 {:session-ms 5000}
    (fn [cluster store server]
      (doseq [{way-name :name, :keys [cause!]} ways-when-cut-off]
        (cause! (qt/node cluster "c") way-name))
      (qt/partition! cluster "c")
      (doseq [{way-name :name, :keys [then!]} ways-when-cut-off :when then!]
        (then! store way-name))
      (let [servers [server (api/serve (qt/node cluster "b") :admin-token api/admin)]]
        (check-alerts (mapv #(observe servers %) ways-when-cut-off)))
      (qt/heal! cluster))))

(deftest so-has-a-schedule-without-room
  (with-cluster 1 {:quota-bytes 100000}
    (fn [_ store server]
      ((:cause! way-without-room) store (:name way-without-room))
      (check-alerts [(observe [server] way-without-room)]))))

(deftest every-alert-about-queues-and-locks-has-a-way
  (is (= (set (for [rule  (rest (str/split (slurp "dev/dist/alerts.yml") #"- alert: "))
                    :when (re-find #"quorate_(queue|lock|sessions)_" rule)]
                (re-find #"\w+" rule)))
         (set (map :alert (concat ways ways-when-cut-off))))))
