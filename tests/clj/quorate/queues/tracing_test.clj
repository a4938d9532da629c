(ns quorate.queues.tracing-test
  "The log and the dead letters tell what has happened to a job."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.codec :as codec]
            [quorate.impl.queues.consuming.reasons :as reasons]
            [quorate.impl.queues.workers.slow-jobs :as slow-jobs]
            [quorate.queues :as q]
            [quorate.queues.logged :as logged]
            [quorate.queues.support :as support :refer [awaited fresh listed]]
            [quorate.ring.api :as api])
  (:import (java.io IOException)
           (java.util.concurrent CompletableFuture)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)
(use-fixtures :each logged/fixture)

(defn- about [queue text]
  (re-pattern (str "job :k of the queue \"" (:name queue) "\" " text)))

(defn- with-job [opts]
  (doto (fresh opts) (q/put!! 1 {:id :k})))

(deftest a-failure-names-its-queue-attempt-and-outcome-and-the-letter-keeps-its-causes
  (let [queue (with-job {:attempts 2, :retry-ms 3600000})]
    (with-open [_ (q/work! queue (fn [_] (throw (RuntimeException. "No mail." (IOException. "Refused.")))))]
      (is (logged/line (about queue "\\(attempt 1\\), which will be retried \\(attempts left: 1\\): No mail")))
      (is (eventually #(:error (q/job queue :k))))
      (is (nil? (:stack-trace (q/job queue :k))) "a waiting job stays small")
      @(q/reschedule! queue :k {:delay-ms 0})
      (is (logged/line (about queue "\\(attempt 2\\), which becomes a dead letter: No mail")))
      (is (logged/line (about queue "\\(attempt 2\\) is now a dead letter"))))
    (let [[{:keys [value stack-trace]}] (listed (q/dead-letters queue) identity)]
      (is (= {:job 1, :id :k, :attempts 2, :queue (:name queue), :reason "java.lang.RuntimeException: No mail."} value))
      (is (re-find #"(?s)^java.lang.RuntimeException: No mail.\n\tat .*tracing_test.*\nCaused by: .*Refused.\n\tat "
                   stack-trace))
      (is (= [stack-trace] (map :stack_trace (:jobs (api/data (api/serve (support/store))
                                                              (str "GET /_queues/" (:name queue) "/dead")))))))))

(deftest a-stack-trace-is-bounded-and-hidden-from-earlier-releases
  (let [huge    (str/join (repeat 20000 "\"\\é\ud83d"))
        failure (reduce (fn [^Throwable cause _] (Exception. huge cause)) (IOException. "The root.") (range 20))
        encoded (reasons/encode-with-trace failure)]
    (is (<= (count (reasons/stack-trace encoded)) 8192))
    (is (str/includes? (reasons/stack-trace encoded) "Caused by: java.io.IOException: The root.\n\tat "))
    (is (= (reasons/summary failure)
           (codec/decode encoded)
           (edn/read-string (subs (String. ^bytes encoded "UTF-8") 1)))))
  (testing "other reasons have none"
    (is (every? nil? (map reasons/stack-trace [nil (codec/encode "#_\"a\"") (.getBytes "\u0001#_\"cut")])))))

(defn- traces [queue]
  (let [{:keys [jobs], more :next} (q/jobs queue {:limit 1000})]
    (assert (nil? more))
    (count (filter :stack-trace jobs))))

(deftest stack-traces-add-a-bounded-amount-however-many-jobs-fail
  ;; Settling is exempt from the quota.
  (let [queue    (fresh {:attempts 1})
        fail-all (fn [n]
                   (run! deref (mapv #(q/put! queue % {:key "same"}) (range n)))
                   (with-open [_ (q/work! queue (fn [_] (throw (IOException. "Refused."))))]
                     (is (eventually #(= n (:dead (q/stats queue)))))))]
    (fail-all 120)
    (is (= 100 (traces (q/dead-letters queue))))
    (is (= #{"java.io.IOException: Refused."} (set (listed (q/dead-letters queue) (comp :reason :value)))))
    (testing "removing letters makes room"
      @(q/purge-dead! queue)
      (fail-all 1)
      (is (= 1 (traces (q/dead-letters queue))))))
  (testing "an exception that a consumer gives as the reason is stored without one"
    (let [retried (with-job nil), dead (with-job nil)]
      (q/retry!! (support/next-job retried) {:reason (IOException. "Refused."), :delay-ms 3600000})
      (q/dead!! (support/next-job dead) (IOException. "Refused."))
      (is (= [0 0] (map traces [retried (q/dead-letters dead)]))))))

(deftest a-failure-s-message-is-shown-only-to-readers-of-its-job
  ;; The message of a parser, such as Jackson, quotes the job.
  (let [[waiting dead :as queues] [(with-job {:retry-ms 3600000}) (with-job {:attempts 1})]
        names  (mapv :name queues)
        admin  (api/serve (support/store) :admin-token api/admin)
        paths  (into ["/metrics" "/_cluster" "/_explain" "/_health" "/_queues?details=true"]
                     (for [queue names, path ["" "/stats" "/jobs" "/dead"]] (str "/_queues/" queue path)))
        leaks  (fn [server] (filter #(str/includes? (api/text server (str "GET " %)) "card-4242") paths))]
    (with-open [_ (q/work! queues (fn [_] (throw (IOException. "Cannot parse card-4242."))))]
      (is (eventually #(and (:error (q/job waiting :k)) (= 1 (:dead (q/stats dead)))))))
    (is (= [(str "/_queues/" (:name waiting) "/jobs") (str "/_queues/" (:name dead) "/dead")] (leaks admin)))
    (doseq [grants [{:metrics true} {:produce_queues names} {:consume_queues ["another"]}]]
      (is (empty? (leaks (api/with-token admin grants))) grants))))

(deftest a-handler-s-own-interrupt-is-an-ordinary-failure
  ;; It used to spend all attempts at once, without backoff or a report.
  (let [queue (with-job {:retry-ms 3600000})]
    (with-open [_ (q/work! queue (fn [_]
                                   (.interrupt (Thread/currentThread))
                                   (throw (InterruptedException. "Cancelled."))))]
      (is (logged/line (about queue "\\(attempt 1\\), which will be retried.*: Cancelled")))
      (is (eventually #(= [[:delayed 1]] (listed queue (juxt :state :attempts))))))))

(deftest an-interrupt-at-shutdown-is-a-warning
  (let [queue (with-job nil), began (promise)]
    (with-open [_ (q/work! queue (fn [_] (deliver began true) @(promise)) {:grace-ms 0})]
      (awaited began))
    (is (logged/line (about queue "\\(attempt 1\\), because its grace period")))))

(deftest a-warning-about-a-slow-job-shows-where-it-hangs-and-becomes-rarer
  ;; Each check reads the job's schedule. When that took longer than the interval, every pending check warned.
  (with-redefs [slow-jobs/check-ms 10, slow-jobs/brief-ms 1000, slow-jobs/slow-ms 1000
                slow-jobs/skipping-ticks! (fn [_ _] (.completeOnTimeout (CompletableFuture.) false 100
                                                                        java.util.concurrent.TimeUnit/MILLISECONDS))]
    (let [queue   (with-job nil)
          finish  (CompletableFuture.)
          pattern (about queue ".* running for (\\d+) s")]
      (with-open [_ (q/work! queue (fn [_] (.join finish)))]
        (is (eventually #(<= 2 (count (logged/matching pattern)))))
        (.complete finish nil))
      (let [lines              (logged/matching pattern)
            [earlier-s later-s] (map #(parse-long (second (re-find pattern (:message %)))) lines)]
        (is (<= 2 (* 2 (long earlier-s)) later-s))
        (is (some #(str/includes? (str %) "tracing_test") (.getStackTrace ^Throwable (:thrown (first lines)))))))))

(deftest a-framework-is-told-when-the-workers-have-drained
  (let [queue (with-job nil), [began finish drained] (repeatedly promise)]
    (with-open [_ (q/work! queue (fn [_] (deliver began true) @finish)
                           {:grace-ms 600000, :on-drained #(deliver drained (:completed (q/stats queue)))})]
      (awaited began))
    (deliver finish true)
    (is (= 1 (awaited drained)))))
