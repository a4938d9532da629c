(ns quorate.local-reads-test
  "A blocking local get runs on the calling thread, with the guarantees of any local read."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :refer [config wait-ms]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util Optional)
           (java.util.concurrent.atomic AtomicReference)
           (quorate.java Consistency KvStore PutOption QuorateException TestCluster)))

(set! *warn-on-reflection* true)

(def ^:private local {:consistency :local})

(def ^:private probe "Decodes to the thread that reads it." (AtomicReference.))

(def ^:private probing
  (assoc config
         :writers {AtomicReference (fn [_] ['test/thread 0])}
         :readers {'test/thread (fn [_] (Thread/currentThread))}))

(defn- read-here? [entry]
  (identical? (Thread/currentThread) (:value entry)))

(defn- read-elsewhere? [entry]
  (and (instance? Thread (:value entry)) (not (read-here? entry))))

(deftest only-a-blocking-local-get-runs-on-the-calling-thread
  (with-open [cluster (qt/cluster 1 probing)]
    (let [store (qt/node cluster "a")]
      (kv/put!! store :probe probe)
      (doseq [opts [nil {:consistency :lease} {:consistency :linearizable} (assoc local :timeout-ms wait-ms)]]
        (is (read-elsewhere? (kv/get!! store :probe opts)) (pr-str opts)))
      (is (eventually #(read-here? (kv/get!! store :probe local))))
      (is (read-elsewhere? @(kv/get store :probe local)))
      (is (read-elsewhere? (kv/get!! (qt/client cluster) :probe local)))
      (testing "with the same results"
        (kv/put!! store :nil nil)
        (kv/put!! store :map {:a [1]})
        (doseq [k [:nil :map :missing]]
          (is (= (dissoc @(kv/get store k local) :revision) (dissoc (kv/get!! store k local) :revision)))))
      (testing "an interrupt ends a polling loop"
        (.interrupt (Thread/currentThread))
        (is (thrown? InterruptedException (dotimes [_ 100000] (kv/get!! store :map local))))
        (Thread/interrupted)))))

(deftest closing-ends-concurrent-reads
  (with-open [cluster (qt/cluster 1 config)]
    (let [store   (doto (qt/node cluster "a") (kv/put!! :k 1))
          reading (promise)
          reader  (future (failure (while (= 1 (:value (kv/get!! store :k local)))
                                     (deliver reading true))))]
      (is (deref reading wait-ms false))
      (is (= 1 (:value (kv/get!! (qt/restart! cluster "a") :k local))))
      (is (= :raft/shutdown (:error (deref reader wait-ms nil))))
      (is (= :raft/shutdown (:error (failure (kv/get!! store :k local))))))))

(deftest reads-wait-for-a-store-that-is-loaded-from-its-snapshot
  (clusters/with-directory
   (fn [dir]
     (let [settings (assoc config :this-server "a", :servers (zipmap ["a"] (clusters/free-addresses 1))
                           :log-directory dir, :log-bytes clusters/log-bytes, :log-level :error)]
       (with-open [^Closeable store (kv/open settings)]
         (kv/put!! store :k 1)
         @(raft/snapshot! store))
       (is (clusters/delete-tree (first (filter #(= "state" (.getName (io/file %))) (file-seq dir)))))
       (with-open [^Closeable store (kv/open settings)]
         (is (= 1 (:value (kv/get!! store :k local)))))))))

(deftest reads-wait-for-a-snapshot-installation-but-not-for-a-quorum
  (with-open [cluster (clusters/start 3 config)]
    (let [follower (first (remove #{(qt/until-leader cluster wait-ms)} (qt/servers cluster)))
          store    (doto (qt/node cluster follower) (kv/put!! :large (byte-array 1000000)) (kv/put!! :k 1))
          value    #(:value (kv/get!! store :k local))
          rebuilt  (raft/rebuild! store {:timeout-ms wait-ms})]
      (is (= #{1} (into #{(value)} (take-while (fn [_] (not (realized? rebuilt)))) (repeatedly value))))
      @rebuilt
      (qt/partition! cluster follower)
      (is (= 1 (value))))))

(deftest every-server-reads-its-own-writes
  (doseq [[layout replicas] {{} 3, {:replicas 2, :split-at ["m"]} 2}]
    (with-open [cluster (clusters/start 3 (merge probing layout))]
      (let [stores (mapv #(qt/node cluster %) (qt/servers cluster))]
        (doseq [k ["a" "z"]]
          (kv/put!! (first stores) k probe)
          (is (eventually 120 (fn [] (= replicas (count (filter #(read-here? (kv/get!! % k local)) stores))))))
          (doseq [store stores]
            (is (= (range 20)
                   (mapv (fn [n] (kv/put!! store k n) (:value (kv/get!! store k local))) (range 20))))))))))

(deftest java-has-a-blocking-local-get
  (with-open [cluster (TestCluster/start 1)]
    (let [^KvStore store (.node cluster "a")]
      (doseq [^KvStore view [store (.raw store)]]
        (is (= (Optional/empty) (.getLocal view "k")))
        (.join (.put view "k" (byte-array [1]) (make-array PutOption 0)))
        (is (= (.get ^Optional (.join (.get view "k" Consistency/LOCAL))) (.get (.getLocal view "k")))))
      (.kill cluster "a")
      (is (thrown? QuorateException (.getLocal store "k"))))))
