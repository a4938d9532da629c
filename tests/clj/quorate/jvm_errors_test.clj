(ns quorate.jvm-errors-test
  "An error of one JVM is no entry's result."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 60000})

(defn- failing-payments
  "A reducer that changes its state in place, and then throws what the atom `error` has."
  [error]
  {:initial-state (ArrayList.)
   :reducer       (fn [^ArrayList payments amount _]
                    (.add payments amount)
                    (when (= 60 amount)
                      (some-> @error throw))
                    [payments :paid])})

(deftest a-server-without-heap-hides-its-state-and-returns-by-itself
  (let [error (atom (RuntimeException. "wrapped" (OutOfMemoryError. "Java heap space")))
        seen  (atom #{})]
    (with-open [cluster (clusters/start 3 #(failing-payments (if (= "c" %) error (atom nil))))]
      (let [[a c] (map #(qt/node cluster %) ["a" "c"])]
        (run! #(raft/submit!! c % patient) [10 20])
        (is (= :raft/command-timeout (error-of (raft/submit!! c 60 patient))) "the outcome is unknown")
        (add-watch c :seen (fn [_ _ _ payments] (swap! seen conj (vec payments))))
        (is (str/includes? (:out-of-service (raft/status c)) "OutOfMemoryError at entry 3"))
        (is (= :raft/unavailable (error-of @c) (error-of (raft/state c {:consistency :local}))))
        (is (= :paid (raft/submit!! a 5 patient)))
        (is (false? (raft/leader? c)))
        (reset! error nil)
        (eventually #(and (seq @seen) (= [10 20 60 5] @c)))
        (is (every? #{[10 20 60] [10 20 60 5]} @seen) "no watch sees the replay, or the entry twice")
        (is (eventually #(nil? (:out-of-service (raft/status c)))))))))

;; The entries are queued before the snapshot that follows the migration, so the replay must begin at the old version.
(deftest a-server-that-fails-just-after-a-migration-returns-by-itself
  (doseq [amounts [[60] [5 60]]
          :let [error     (atom (OutOfMemoryError. "Java heap space"))
                config    (atom (failing-payments error))
                migrating (promise)
                gate      (promise)
                migrate   (fn [payments _]
                            (when (str/starts-with? (.getName (Thread/currentThread)) "quorate-apply")
                              (deliver migrating true)
                              (deref gate 60000 nil))
                            (ArrayList. ^java.util.Collection (mapv - payments)))]]
    (with-open [cluster (clusters/start 1 (fn [_] @config))]
      (raft/submit!! (qt/node cluster "a") 10 patient)
      (swap! config assoc :machine-version 2, :migrate migrate)
      (let [node   (qt/restart! cluster "a")
            _      (is (deref migrating 60000 false))
            logged (:committed-index (raft/status node))]
        (run! #(raft/submit node % patient) amounts)
        (eventually #(< logged (:committed-index (raft/status node))))
        (deliver gate true)
        (eventually #(:out-of-service (raft/status node)))
        (reset! error nil)
        (is (eventually #(= (cons -10 amounts) (vec @node))))))))

(deftest a-state-machine-waits-for-a-restart
  (with-open [cluster (clusters/start 1 {:state-machine (fn [_ _] (throw (NoClassDefFoundError. "my/Rates")))})]
    (let [node (qt/node cluster "a")]
      (is (= :raft/command-timeout (error-of (raft/submit!! node 1 patient))))
      (is (re-find #"NoClassDefFoundError at entry 1.*Restart" (:out-of-service (raft/status node)))))))

(defn- depth ^long [^long n]
  (if (zero? n) 0 (inc (depth (dec n)))))

(deftest errors-that-every-server-meets-are-results-and-are-counted
  (let [reducer (fn [state entry _]
                  [state (case entry
                           :deep    (depth 200000)
                           :endless (depth -1)
                           :huge    (byte-array Integer/MAX_VALUE)
                           :wrong   (throw (AssertionError. "no")))])]
    (with-open [cluster (clusters/start 1 {:reducer reducer})]
      (let [node (qt/node cluster "a")]
        (is (= 200000 (raft/submit!! node :deep patient)) "whether that fits a usual stack depends on the JIT")
        (are [entry] (= :raft/state-machine (error-of (raft/submit!! node entry patient)))
          :endless :huge :wrong)
        (is (str/includes? (raft/metrics node) "\nquorate_failed_entries_total 3\n"))))))
