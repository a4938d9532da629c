(ns bench.coordination.curator
  "The coordination workloads on three ZooKeeper servers in this JVM, with one Curator client each."
  (:require [bench.coordination.load :as load]
            [bench.harness :as harness]
            [clojure.java.io :as io])
  (:import (java.util Collection)
           (java.util.logging Level Logger)
           (org.apache.curator.framework CuratorFramework CuratorFrameworkFactory)
           (org.apache.curator.framework.recipes.locks InterProcessMutex)
           (org.apache.curator.retry RetryNTimes)
           (org.apache.curator.test InstanceSpec TestingCluster)
           (org.apache.zookeeper.client FourLetterWordMain)))

(set! *warn-on-reflection* true)

(defn- server [dir id [client election quorum]]
  (InstanceSpec. (doto (io/file dir (str id)) .mkdirs) (int client) (int election) (int quorum) false (int id) -1 -1
                 {"clientPortAddress" "127.0.0.1"} "127.0.0.1"))

(defn- connect [^InstanceSpec server]
  (doto (CuratorFrameworkFactory/newClient (.getConnectString server) (RetryNTimes. 5 100))
    (.start)
    (.blockUntilConnected)))

(defn- leader? [^InstanceSpec server]
  (.contains (FourLetterWordMain/send4LetterWord "127.0.0.1" (.getPort server) "srvr") "Mode: leader"))

(defn- open-clients
  "Returns the clients, the leader's first."
  [dir]
  (let [ports   (repeatedly 9 harness/free-port)
        servers (mapv (partial server dir) [1 2 3] (partition 3 ports))]
    (.start (TestingCluster. ^Collection servers))
    (let [clients (zipmap servers (map connect servers))]
      (mapv clients (sort-by (complement leader?) servers)))))

(defn- on ^CuratorFramework [clients i]
  (nth clients (mod i 3)))

(defn- lock [client path]
  (let [mutex (InterProcessMutex. client path)]
    #(doto mutex .acquire .release)))

(defn- workloads [clients]
  (dotimes [i 48]
    (.forPath (.create (on clients i)) (str "/k" i) load/payload))
  {:put      (fn [i] #(.forPath (.setData (on clients i)) (str "/k" i) load/payload))
   :own-lock (fn [i] (lock (on clients i) (str "/own" i)))
   :one-lock (fn [i] (lock (on clients i) "/one"))})

(defn -main []
  (System/setProperty "zookeeper.admin.enableServer" "false")
  (.setLevel (Logger/getLogger "") Level/SEVERE)
  (load/serve! (comp workloads open-clients)))
