(ns quorate.visibility-test
  "With no option set, a reducer shows only the cluster's present state, and says when it is stuck."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (quorate.java Cluster Leadership)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 60000})

(defn- sum [total n _] [(+ total n) :ok])

(defn- sum-after
  "Like [[sum]], but the entry 7 waits for `gate`."
  [gate]
  (fn [total n ctx]
    (when (= 7 n) (deref gate 60000 nil))
    (sum total n ctx)))

(deftest a-crash-and-another-initial-state-change-nothing-and-start-waits-for-the-replay
  (let [config (atom {:reducer sum, :initial-state 100})]
    (with-open [cluster (clusters/start 1 (fn [_] @config))]
      (dotimes [_ 20] (raft/submit!! (qt/node cluster "a") 1 patient))
      (qt/kill! cluster "a")
      (reset! config {:reducer (fn [total n ctx] (Thread/sleep 10) (sum total n ctx)), :initial-state 0})
      (is (= 120 @(qt/restart! cluster "a"))))))

(deftest neither-reads-nor-watches-nor-the-leadership-show-a-replay
  (let [gate   (promise)
        config (atom {:reducer sum, :initial-state 0})
        seen   (atom [])]
    (with-open [cluster (clusters/start 1 (fn [_] @config))]
      (run! #(raft/submit!! (qt/node cluster "a") % patient) [1 7 2])
      (qt/kill! cluster "a")
      (swap! config assoc :reducer (sum-after gate), :snapshot-timeout-ms 200)
      (let [node (qt/restart! cluster "a")]
        (add-watch node :state (fn [_ _ _ total] (swap! seen conj [:state total])))
        (raft/add-leader-watch node :leader (fn [_] (swap! seen conj [:leader @node])) :become-leader)
        (eventually #(= [:leader 1] ((juxt :role :index) (raft/status node))))
        (is (str/includes? (:message (failure @node)) "still replaying"))
        (is (= [:raft/unavailable false []]
               [(error-of (raft/state node {:consistency :local})) (raft/leader? node) @seen]))
        (deliver gate true)
        (is (eventually #(= {[:state 10] 1, [:leader 10] 1} (frequencies @seen))))
        (is (raft/leader? node))))))

(deftest javas-leadership-waits-for-the-replay-too
  (let [gate    (promise)
        config  (atom {:reducer sum, :initial-state 0})
        leading (atom [])]
    (with-open [cluster (clusters/start 1 (fn [_] @config))]
      (raft/submit!! (qt/node cluster "a") 7 patient)
      (qt/kill! cluster "a")
      (swap! config assoc :reducer (sum-after gate), :snapshot-timeout-ms 200)
      (let [node (qt/restart! cluster "a")
            wrap (doto (.getDeclaredConstructor Cluster (into-array Class [Object])) (.setAccessible true))]
        (eventually #(= :leader (:role (raft/status node))))
        (.watch ^Cluster (.newInstance wrap (object-array [node])) #(swap! leading conj (.leading ^Leadership %)))
        (is (= [false] @leading))
        (deliver gate true)
        (is (eventually #(= [false true] @leading)))))))

(deftest founders-with-different-initial-states-do-not-start
  (clusters/with-directory
    (fn [directory]
      (let [servers (zipmap ["a" "b"] (clusters/free-addresses 2))
            start   #(raft/start {:this-server %1, :servers servers, :log-directory (str directory "/" %1)
                                  :log-bytes clusters/log-bytes, :reducer sum, :initial-state %2})]
        (with-open [^java.io.Closeable a (start "a" 1)]
          (with-open [^java.io.Closeable _ (start "b" 2)]
            (eventually #(re-find #"Waiting for b: Its :initial-state differs" (str (:waiting-for (raft/status a)))))
            (is (= :raft/unavailable (error-of @a) (error-of (raft/submit!! a 1 {:timeout-ms 100})))))
          (with-open [^java.io.Closeable b (start "b" 1)]
            (raft/submit!! b 1 patient)
            (is (= 2 @b))))))))

(deftest a-configuration-that-would-lose-data-is-refused
  (are [k config] (= [:raft/config k]
                     ((juxt :error :key) (failure (raft/start (merge {:this-server "a", :servers ["a"], :reducer sum}
                                                                     config)))))
    :machine-version {:machine-version 0}
    :migrate         {:migrate (fn [state _] state)}
    :log-dir         {:log-dir "data"}))

(deftest a-stuck-entry-is-named-in-the-status-the-metrics-and-the-errors
  (let [gate   (promise)
        errors (atom [])]
    (with-open [cluster (clusters/start 1 {:reducer  (sum-after gate), :initial-state 0
                                           :error-fn #(swap! errors conj (:where %))})]
      (let [node (qt/node cluster "a")]
        (try
          (run! #(raft/submit node % patient) [1 2 7 3])
          (is (re-find #"stuck applying entry 3.* for \d+ s" (eventually #(:problem (raft/status node)))))
          (is (str/includes? (raft/metrics node) "\nquorate_problems 1"))
          (is (str/includes? (:message (failure (raft/submit!! node 1 {:timeout-ms 100}))) "applying entry 3"))
          (finally (deliver gate true)))
        (eventually #(nil? (:problem (raft/status node))))
        (is (= [:stuck] @errors))))))

(deftest a-slow-migration-is-named-in-the-status
  (let [gate    (promise)
        version (atom 1)
        migrate (fn [total _]
                  (when (str/starts-with? (.getName (Thread/currentThread)) "quorate-apply")
                    (deref gate 60000 nil))
                  total)]
    (with-open [cluster (clusters/start 1 (fn [_] {:reducer sum, :initial-state 0
                                                   :migrate migrate, :machine-version @version}))]
      (raft/submit!! (qt/node cluster "a") 1 patient)
      (reset! version 2)
      (let [node (qt/restart! cluster "a")]
        (try
          (is (eventually #(re-find #"migrating from 1 to 2, for \d+ s" (str (:problem (raft/status node))))))
          (finally (deliver gate true)))))))
