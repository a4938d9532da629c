(ns quorate.catching-up-test
  "The raft state and errors tell a node that is catching up from one that is current or has no quorum."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.raft :as raft])
  (:import (java.util.concurrent ExecutionException)))

(set! *warn-on-reflection* true)

(defn- failure [f]
  (try (f) nil
       (catch ExecutionException e (ex-cause e))
       (catch clojure.lang.ExceptionInfo e e)))

(defn- position [node]
  ((juxt :index :commit :latest-index) (raft/raft-state node)))

(defn- config [directory]
  {:this-server "a", :servers ["a"], :log-directory (io/file directory "a"), :log-bytes clusters/log-bytes
   :log-level :error, :default-command-timeout 60000})

(defn- counter
  "A state machine of `kind` that calls `before` with each entry."
  [kind before]
  (case kind
    :state-machine {:state-machine (fn [entry _] (before entry) true)}
    :reducer       {:initial-state 0, :reducer (fn [state entry _] (before entry) [(inc state) true])}))

(deftest a-server-that-replays-its-log-says-so
  (doseq [kind [:state-machine :reducer]]
    (testing kind
      (clusters/with-directory
       (fn [directory]
         (let [resume (promise)
               node   (raft/start (merge (config directory) (counter kind #(when (= 8 %) @resume))))]
           (try
             (let [results (mapv #(raft/submit node %) (range 100))]
               (is (eventually #(= [8 8 100] (position node))) (pr-str (position node)))
               (let [e (failure #(raft/sync node {:timeout-ms 200}))]
                 (is (= :raft/unavailable (:error (ex-data e))))
                 (is (re-find #"^This server is still applying committed entries" (ex-message e))))
               (let [e (failure #(deref (raft/submit node 100 {:timeout-ms 1000})))]
                 (is (= :raft/command-timeout (:error (ex-data e))))
                 (is (re-find #"^Command timed out\. This server is still applying .* It may still take effect"
                              (ex-message e))))
               (deliver resume true)
               (run! deref results)
               (raft/sync node)
               (is (= [101 101 101] (position node))))
             (finally
               (deliver resume true)
               (raft/close node)))))))))

(deftest a-restarted-server-never-looks-current-before-it-is
  (clusters/with-directory
   (fn [directory]
     (with-open [^java.io.Closeable node (raft/start (merge (config directory) (counter :state-machine identity)))]
       (run! deref (mapv #(raft/submit node %) (range 1000))))
     (let [slowly (fn [entry] (when (zero? (mod entry 10)) (Thread/sleep 1)))]
       (with-open [^java.io.Closeable node (raft/start (merge (config directory) (counter :state-machine slowly)))]
         (is (or (= 1000 (:index node)) (< (:index node) (:latest-index node))))
         (let [deadline (+ (System/currentTimeMillis) 60000)
               current? (fn [[index _ latest]] (or (= index latest) (< deadline (System/currentTimeMillis))))]
           (is (= [1000 1000 1000] (first (filter current? (repeatedly #(position node))))))))))))

(deftest a-server-that-loads-its-snapshot-says-so
  (clusters/with-directory
   (fn [directory]
     (let [resume  (promise)
           reducer {:initial-state nil, :reducer (fn [_ entry _] [entry true])}]
       (with-open [^java.io.Closeable node (raft/start (merge (config directory) reducer))]
         @(raft/submit node (tagged-literal 'test/slow 1))
         @(raft/snapshot! node))
       (let [node (raft/start (merge (config directory) reducer {:readers {'test/slow (fn [x] @resume x)}}))]
         (try
           (is (eventually #(= :leader (:role (raft/status node)))))
           (is (re-find #"^This server is still loading a snapshot"
                        (ex-message (failure #(raft/sync node {:timeout-ms 200})))))
           (is (< (:index (raft/raft-state node)) (:latest-index (raft/raft-state node))))
           (deliver resume true)
           (raft/sync node)
           (is (= [1 1 1] (position node)))
           (finally
             (deliver resume true)
             (raft/close node))))))))

(deftest a-current-server-without-a-quorum-blames-the-quorum
  (clusters/with-nodes ["a" "b"] #(raft/start (merge % (counter :reducer identity) {:default-command-timeout 60000}))
    raft/close
    (fn [{a "a", b "b"}]
      @(raft/submit a 1)
      (raft/sync a)
      (clusters/lose! b)
      (is (eventually #(nil? (:leader (raft/raft-state a)))))
      (is (re-find #"^No quorum answered in time" (ex-message (failure #(raft/sync a {:timeout-ms 200}))))))))
