(ns quorate.test-cluster-test
  "quorate.test clusters: fault injection and cleanup."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.lang ProcessHandle)
           (java.net ConnectException InetAddress Socket)))

(set! *warn-on-reflection* true)

(defn- append [entries entry _] [(conj entries entry) (count entries)])

(def ^:private config {:reducer append, :initial-state []})

(defn- state [cluster server]
  (raft/state (qt/node cluster server) {:consistency :linearizable}))

(deftest a-killed-server-applies-again-what-no-snapshot-has
  (let [applied (atom []), closed (atom [])]
    (with-open [cluster (qt/cluster 3 (fn [server]
                                        {:reducer       (fn [entries entry context]
                                                          (swap! applied conj [server entry])
                                                          (append entries entry context))
                                         :initial-state []
                                         :close-fn      #(swap! closed conj server)}))]
      (let [old  (qt/until-leader cluster)
            node (qt/node cluster old)]
        (is (= 0 (raft/submit!! node :before)))
        (let [waiting (raft/submit node :last)]
          (qt/kill! cluster old)
          (is (.isDone waiting) "nobody waits for ever"))
        (is (= [] @closed))
        (is (nil? (qt/node cluster old)))
        (let [new (qt/until-leader cluster)]
          (is (not= old new))
          (raft/submit!! (qt/node cluster new) :after)
          (reset! applied [])
          (qt/restart! cluster old)
          (is (= (state cluster new) (state cluster old)))
          (is (= [old :before] (first (filter #(= old (first %)) @applied)))))
        (testing "and one that is closed in order does not"
          ;; The third server may not have applied the last entry yet.
          (run! #(state cluster %) (qt/servers cluster))
          (reset! applied [])
          (qt/restart! cluster old)
          (is (= [old] @closed))
          (is (= :after (last (state cluster old))))
          (is (= [] @applied)))))
    (is (= ["a" "b" "c"] (sort (distinct @closed))))))

(deftest a-partition-holds-messages-back-until-it-is-healed
  (with-open [cluster (qt/cluster 3 config)]
    (let [old (qt/until-leader cluster)]
      (qt/partition! cluster old)
      (let [lost (raft/submit (qt/node cluster old) :lost? {:timeout-ms 500})
            new  (qt/until-leader cluster)]
        (is (not= old new))
        (is (= 0 (raft/submit!! (qt/node cluster new) :kept)))
        (is (thrown? clojure.lang.ExceptionInfo @lost))
        (is (= [] (raft/state (qt/node cluster old))))
        (qt/heal! cluster)
        (is (= :kept (first (state cluster old))))))
    (testing "groups"
      (qt/partition! cluster ["a" "b"] "c")
      (is (contains? #{"a" "b"} (qt/until-leader cluster)))
      (qt/partition! cluster "a" "b" "c")
      (is (thrown-with-msg? clojure.lang.ExceptionInfo #"No server leads a majority" (qt/until-leader cluster 300)))
      (qt/heal! cluster)
      (is (some? (qt/until-leader cluster))))))

(deftest a-paused-server-stands-still-and-goes-on
  (with-open [cluster (qt/cluster 3 config)]
    (let [old (qt/until-leader cluster)]
      (qt/pause! cluster old)
      (let [new (qt/until-leader cluster)]
        (is (not= old new))
        (raft/submit!! (qt/node cluster new) :meanwhile)
        (is (= [] (raft/state (qt/node cluster old))))
        (qt/resume! cluster old)
        (is (= [:meanwhile] (state cluster old))))))
  (testing "a single one"
    (with-open [cluster (qt/cluster 1 config)]
      (qt/pause! cluster "a")
      (let [result (raft/submit (qt/node cluster "a") :x)]
        (is (= :waits (deref result 300 :waits)))
        (qt/resume! cluster "a")
        (is (= 0 @result)))
      (qt/pause! cluster "a"))))

(deftest without-a-state-machine-there-are-stores
  (with-open [cluster (qt/cluster 3)]
    (kv/put!! (qt/node cluster "a") "k" 1)
    (qt/kill! cluster "a")
    (is (= 1 (:value (kv/get!! (qt/node cluster "b") "k"))))
    (qt/restart! cluster "a")
    (is (= 1 (:value (kv/get!! (qt/node cluster "a") "k"))))))

;; ------------------------------------------------------------------------------------------------ without a trace

(defn- threads []
  (into #{} (comp (map #(.getName ^Thread %)) (filter #(str/starts-with? % "quorate")))
        (keys (Thread/getAllStackTraces))))

(defn- directories
  "Only this process's directories, since other tests may run concurrently."
  []
  (let [ours (str "quorate-test-" (.pid (ProcessHandle/current)) "-")]
    (set (filter #(str/starts-with? % ours) (.list (io/file (System/getProperty "java.io.tmpdir")))))))

(defn- open? [port]
  (try
    (.close (Socket. (InetAddress/getLoopbackAddress) (int port)))
    true
    (catch ConnectException _ false)))

(defn- nothing-is-left [threads-before directories-before ports]
  (is (eventually 10 #(every? threads-before (threads))) (pr-str (remove threads-before (threads))))
  (is (= directories-before (directories)))
  (is (not-any? open? ports)))

(defn- ports-of [cluster]
  (for [{:keys [address]} (:members (raft/status (qt/node cluster "c")))]
    (parse-long (last (str/split address #":")))))

(deftest nothing-is-left-of-a-cluster
  (let [threads-before (threads), directories-before (directories), nodes-before (raft/running), ports (atom nil)]
    (testing "after a test that threw, with one server killed, one paused, and one cut off"
      (is (thrown-with-msg? Exception #"^The test failed.$"
                            (with-open [cluster (qt/cluster 3 config)]
                              (reset! ports (vec (ports-of cluster)))
                              (is (every? open? @ports))
                              (is (= 1 (- (count (directories)) (count directories-before))))
                              (qt/kill! cluster "a")
                              (qt/pause! cluster "b")
                              (qt/partition! cluster "c")
                              (throw (Exception. "The test failed.")))))
      (is (= 3 (count @ports)))
      (nothing-is-left threads-before directories-before @ports))
    (testing "after one that could not start"
      (is (thrown-with-msg? clojure.lang.ExceptionInfo #"a positive whole number"
                            (qt/cluster 3 (fn [server] (cond-> config (= "c" server) (assoc :timeout-ms -1))))))
      (nothing-is-left threads-before directories-before nil))
    (is (= nodes-before (raft/running)))))

(deftest a-fixture-binds-a-cluster
  (let [seen (atom nil)]
    ((qt/cluster-fixture 1 config) (fn [] (reset! seen [qt/*cluster* (qt/leader qt/*cluster*)])))
    (is (= "a" (second @seen)))
    (is (nil? (qt/node (first @seen) "a")) "closed")
    (is (nil? qt/*cluster*))))

(deftest wrong-arguments-are-refused
  (doseq [[pattern f] {#"1 to 9 servers"                      #(qt/cluster 10)
                       #"chooses :listen itself"              #(qt/cluster 1 {:listen "127.0.0.1:7001"})
                       #"no server \"z\"; this cluster has a" #(with-open [cluster (qt/cluster 1)]
                                                                 (qt/kill! cluster "z"))}]
    (is (thrown-with-msg? clojure.lang.ExceptionInfo pattern (f)))))
