(ns quorate.read-replicas-test
  "Application processes that come and go as read replicas."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- open [config]
  (kv/open (assoc config :timeout-ms 2000, :heartbeat-ms 300, :default-command-timeout 60000)))

(defn- open-replica [voter directory server]
  (let [{:keys [name address]} (first (filter :voter (:members (raft/status voter))))]
    (open {:this-server   server
           :servers       {name address, server (first (clusters/free-addresses 1))}
           :read-replica? true
           :log-directory (io/file directory server)
           :log-bytes     (* 1024 1024)
           :log-level     :error})))

(defn- census [store]
  (frequencies (map #(cond (:voter %) :voters, (:read-replica %) :replicas) (:members (raft/status store)))))

(defn- scale-up-and-down [voter directory]
  (let [replicas (atom [])
        visit!   #(swap! (d/atom % :visits 0) inc)]
    (try
      (dotimes [i 8]
        (swap! replicas conj (open-replica voter directory (str "app" i))))
      (is (= (range 1 9) (mapv visit! @replicas)))
      (is (clusters/eventually #(= {:voters 2, :replicas 8} (census voter))))
      (is (locks/acquire!! (first @replicas) :report))
      (doseq [replica @replicas]
        (kv/close replica)
        (visit! voter))
      (is (clusters/eventually 120 #(= {:voters 2} (census voter))))
      (is (locks/acquire!! voter :report))
      (is (= 17 (visit! voter)))
      (finally
        (run! kv/close @replicas)))))

(deftest two-voters-keep-writing-while-the-application-scales-to-ten-and-back
  (clusters/with-nodes ["a" "b"] open kv/close
    (fn [{voter "a"}]
      (clusters/with-directory #(scale-up-and-down voter %)))))
