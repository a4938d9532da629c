(ns quorate.report-test
  "Failures that repeat with each entry are all reported, but do not flood the log."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [clojure.tools.logging :as log]
            [quorate.impl.threads.task-queues :as task-queues]
            [quorate.impl.threads.report :as report]))

(set! *warn-on-reflection* true)

(deftest the-log-has-one-line-for-many-failures-and-then-their-number
  (let [lines   (atom [])
        told    (atom [])
        now     (atom 5)
        rt      {:config {:error-fn #(swap! told conj (select-keys % [:where :index :id]))}, :last-error (atom nil)}
        report! (report/often rt (fn [] @now))
        fail!   (fn [n] (report! :reducer (Exception. "bug") {:index n, :id (str "a.1." n)}))]
    (with-redefs [log/log* (fn [_ level _ message] (swap! lines conj [level message]))]
      (run! fail! (range 100))
      (is (= [[:error "Error in :reducer at entry 0, id a.1.0: bug"]] @lines))
      (is (= (for [n (range 100)] {:where :reducer, :index n, :id (str "a.1." n)}) @told) "each is told")
      (is (= {:where :reducer, :message "Error in :reducer at entry 99, id a.1.99: bug", :count 100}
             (dissoc @(:last-error rt) :at)))
      (swap! now + 10000000000)
      (run! fail! [100 101])
      (swap! now + 20000000000)
      (fail! 102)
      (is (= ["Error in :reducer at entry 100, id a.1.100: bug (and 99 more since the last such line)"
              "Error in :reducer at entry 102, id a.1.102: bug (and 1 more since the last such line)"]
             (map second (rest @lines)))))))

(deftest an-error-fn-that-does-not-keep-up-fills-no-log
  (let [lines   (atom [])
        gate    (promise)
        pool    (task-queues/pool "test-lanes")
        rt      {:config {:error-fn (fn [_] @gate)}, :error-lane (task-queues/lane pool), :last-error (atom nil)}
        report! (report/often rt (constantly 5))]
    (with-redefs [log/log* (fn [_ level _ message] (swap! lines conj [level message]))]
      (dotimes [n 5000]
        (report! :reducer (Exception. "bug") {:index n, :id "x"}))
      (deliver gate true)
      (is (true? (task-queues/stop! pool 5000))))
    (is (= [:error :warn] (map first @lines)))
    (is (str/starts-with? (second (second @lines)) ":error-fn is too slow"))))

(deftest a-flood-of-one-kind-does-not-crowd-out-other-reports
  (let [told (atom [])
        gate (promise)
        pool (task-queues/pool "test-lanes")
        rt   (report/reporter {:error-fn (fn [{:keys [where]}] @gate (swap! told conj where))} pool)]
    (with-redefs [log/log* (fn [_ _ _ _])]
      (dotimes [_ 3000]
        (report/report! rt :watch (Exception. "bug")))
      (report/report! rt :client-failed (Exception. "revoked"))
      (deliver gate true)
      (is (true? (task-queues/stop! pool 60000))))
    (is (= :client-failed (peek @told)))
    (is (<= 1025 (count @told) 1026))))

(deftest an-exception-that-cannot-be-printed-is-logged-by-its-class-and-message
  (let [cyclic (doto (atom nil) (as-> a (reset! a [a])))]
    (doseq [[error text] [[(ex-info "bug" {:system cyclic}) "ExceptionInfo: bug"]
                          [(ex-info "bug" {:endless (range)}) "ExceptionInfo: bug"]
                          [(Exception. "outer" (ex-info "bug" {:lazy (map / [0])})) "ExceptionInfo: bug"]
                          [(proxy [Exception] [] (getMessage [] (throw (IllegalStateException.)))) "Exception"]]
            :let [printed (java.io.StringWriter.)
                  told    (atom nil)]]
      (with-redefs [log/log* (fn [_ _ ^Throwable t _] (.printStackTrace t (java.io.PrintWriter. printed)))]
        (report/report! {:error-fn #(reset! told (:error %))} :watch error {:key cyclic}))
      (is (str/includes? (str printed) text))
      (is (true? (identical? error @told))))))
