(ns quorate.queues.tracing-test
  "The log and the dead letters tell what has happened to a job."
  (:require [clojure.edn :as edn]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.codec :as codec]
            [quorate.impl.queues.reasons :as reasons]
            [quorate.impl.queues.slow-jobs :as slow-jobs]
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
        encoded (reasons/encode (:types (:inside (fresh))) failure)]
    (is (<= (count (reasons/stack-trace encoded)) 8192))
    (is (str/includes? (reasons/stack-trace encoded) "Caused by: java.io.IOException: The root.\n\tat "))
    (is (= (reasons/summary failure)
           (codec/decode encoded)
           (edn/read-string (subs (String. ^bytes encoded "UTF-8") 1)))))
  (testing "other reasons have none"
    (is (every? nil? (map reasons/stack-trace [nil (codec/encode "#_\"a\"") (.getBytes "\u0001#_\"cut")])))))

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
  (with-redefs [slow-jobs/check-ms 10, slow-jobs/brief-ms 1000, slow-jobs/slow-ms 1000]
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
