(ns quorate.ring.readiness-test
  "`/_ready` describes one server, and `/_health` the whole store."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.api :as api]
            [quorate.ring.cluster.readiness :as readiness]
            [quorate.ring.kv-store :as kv-store]
            [quorate.ring.store :as store]
            [quorate.spi :as spi]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defn- says? [pattern server path]
  (let [{:keys [status text]} (api/call (dissoc server :token) (str "GET " path))]
    (re-find pattern (str status " " text))))

(defn- settled
  "The partitions, once each has a leader and none is moving."
  [node]
  (let [partitions (:partitions (raft/status node))]
    (when (every? #(and (:leader %) (empty? (concat (:joining %) (:leaving %) (:problems %)))) partitions)
      (seq partitions))))

(deftest a-dead-partition-leaves-the-other-servers-ready
  (with-open [cluster (clusters/start 3 (assoc api/patient :replicas 1, :raw-split-at ["m"]))]
    (let [servers (into {} (for [server (qt/servers cluster)]
                             [server (api/serve (qt/node cluster server) :admin-token api/admin)]))]
      (is (eventually #(settled (qt/node cluster "a"))))
      @(kv/move! (qt/node cluster "a") 1 ["a"])
      @(kv/move! (qt/node cluster "a") 2 ["c"])
      (qt/kill! cluster "c")
      (doseq [server (map servers ["a" "b"])]
        (is (eventually #(says? #"^503 .*no leader.*: 2\." server "/_health")))
        (is (eventually #(says? #"^200 ok" server "/_ready"))))
      (testing "but not without a quorum of the root group"
        (qt/kill! cluster "b")
        (is (says? #"^503 This server could not confirm a leader" (servers "a") "/_ready"))))))

(deftest a-restarted-server-is-not-ready-without-its-replicas
  (with-open [cluster (clusters/start 3 (assoc api/patient :replicas 3, :raw-split-at ["m"]))]
    (let [a         (qt/node cluster "a")
          _         (is (eventually #(settled a)))
          directory (io/file (:data-dir (spi/settings (qt/node cluster "c"))))
          replica   (first (filter #(re-find #"partition-2$" (str %)) (file-seq directory)))
          aside     (io/file (.getParentFile directory) "aside")]
      (qt/kill! cluster "c")
      (is (.renameTo ^java.io.File replica aside))
      (spit replica "not a directory")
      (let [revision (:revision @(kv/raw-txn! a {:then [[:put (.getBytes "z") (.getBytes "missed")]]}))
            c        (qt/restart! cluster "c")
            server   (api/serve c)]
        (is (eventually #(says? #"^200" server "/_health")) "the other two replicas serve the partition")
        (is (eventually #(says? #"^503 .*not caught up since it started: 2\." server "/_ready")))
        (is (and (.delete ^java.io.File replica) (.renameTo aside replica)))
        (is (eventually #(says? #"^200" server "/_ready")))
        (is (<= revision (some #(when (= 2 (:partition %)) (:revision %)) (:local-replicas (raft/status c)))))))))

(deftest a-server-whose-state-machine-hangs-is-not-ready
  (let [resume (promise)]
    (with-open [cluster (qt/cluster 1 {:reducer (fn [state _ _] [state (deref resume 60000 nil)])})]
      (let [node   (qt/node cluster "a")
            server (api/serve node)]
        (try
          (is (eventually #(says? #"^200" server "/_ready")))
          (raft/submit node :hang)
          (is (eventually #(says? #"^503 .*did not catch up" server "/_ready")))
          (finally (deliver resume true)))
        (is (eventually #(says? #"^200" server "/_ready")))))))

(deftest health-ignores-the-transactions-of-a-dead-client
  (with-open [cluster (clusters/start 1 (assoc api/patient :replicas 1, :split-at [[:m]]))]
    (let [node  (qt/node cluster "a")
          store (kv-store/attach node {:command-timeout-ms 60000})]
      ;; The kill may fall between two transactions. A barrier that stays blocked shows that it did not.
      (is (eventually
           (fn []
             (let [client (qt/client cluster)
                   order! #(kv/txn! client {:then [[:add [:archive %] 1] [:add [:stock %] -1]]})
                   _      @(first (mapv order! (range 200)))
                   _      (qt/kill! cluster client)
                   synced (spi/barrier! node 60000)]
               @(store/confirm store 60000)
               (= :blocked (deref synced 500 :blocked)))))))))

(defn- verdicts
  "Whether the server a is ready after each check, `[ms index partition]`. Its replica has applied `index`."
  [& checks]
  (->> checks
       (reductions (fn [state [ms index changes]]
                     (readiness/advance state
                                        {:name       "a"
                                         :partitions [(merge {:partition 1, :servers ["a" "b" "c"], :leader "b"
                                                              :revision 100}
                                                             changes)]
                                         :local-replicas [{:partition 1, :revision index, :has-leader true}]}
                                        ms))
                   (readiness/initial 1000))
       rest
       (map (comp nil? :problem))))

(deftest lag-counts-only-after-a-start
  (is (= [false false true true true] (verdicts [0 1] [600000 99] [600001 100] [600002 1] [700000 1]))))

(deftest a-partition-without-a-leader-delays-readiness-only-for-an-election
  (let [unled {:leader nil}]
    (is (= [false false true true] (verdicts [0 100 unled] [4999 100 unled] [5000 100 unled] [5001 1])))))

(deftest only-replicas-that-stay-on-this-server-count
  (is (= [true] (verdicts [0 1 {:servers ["b" "c"]}]) (verdicts [0 1 {:leaving ["a"]}]))))

(deftest a-replica-has-failed-if-it-has-a-problem-and-stays-behind
  (let [ill {:problems [{:server "a", :problem "The disk is full."}]}]
    (is (= [true true false true] (verdicts [0 100] [1 50 ill] [3001 50 ill] [3002 51 ill])))
    (testing "but not if it is current, or the whole partition is down"
      (doseq [[index changes] [[100 ill] [50 (assoc ill :leader nil)]]]
        (is (= [true true true] (verdicts [0 100] [1 index changes] [9000 index changes])))))))

(deftest a-stalled-disk-counts-but-other-problems-do-not
  (let [problem #(:problem (readiness/advance (readiness/initial 1000) % 0))]
    (is (re-find #"disk is stalled" (problem {:stalled true})))
    (is (nil? (problem {:problem "Any."})))
    (testing "also under a partition that works elsewhere"
      (is (= [true false false]
             (for [leader ["b" "a" nil]]
               (boolean (re-find #"disk is stalled"
                                 (str (problem {:name       "a", :stalled-partitions [1]
                                                :partitions [{:partition 1, :leader leader, :revision 0}]}))))))))))
