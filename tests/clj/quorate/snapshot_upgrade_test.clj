(ns quorate.snapshot-upgrade-test
  "Replicas of generated states stay equal while their servers are restarted, replaced and upgraded. See
  `quorate.states` for longer runs."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec :as codec]
            [quorate.impl.config :as config]
            [quorate.impl.machine.backup-format :as backup-format]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.snapshot-check :as snapshot-check]
            [quorate.raft :as raft]
            [quorate.states :as states])
  (:import (java.util Random)))

(set! *warn-on-reflection* true)

(def ^:private names ["a" "b" "c"])

(defn- reducer
  "Entries cannot carry all types, so they name a seed."
  [state [op part n] _]
  [(case op
     :put  (assoc-in state [part (mod n 40)] (states/state n))
     :vote (update-in state [part (float (/ n 10))] (fnil inc 0)))
   :ok])

(defn- storable? [version seed]
  (let [types (assoc (codec/machine-types states/config) :cluster-version? #(<= % version))]
    (nil? (failure (codec/through-snapshot types (states/state seed) Long/MAX_VALUE)))))

(defn- start! [{:keys [root servers nodes levels]} server more]
  ;; Only test builds of the native library accept :level.
  (with-redefs [config/for-engine (comp #(assoc % :level (@levels server)) config/for-engine)]
    (swap! nodes assoc server
           (raft/start (merge states/config more
                              {:this-server server, :servers servers, :log-directory (io/file root server)
                               :log-level :error, :log-bytes clusters/log-bytes, :log-keep-entries 1
                               :timeout-ms clusters/election-ms, :default-command-timeout 60000
                               :reducer reducer, :initial-state {}})))))

(defn- settle! [{:keys [nodes]}]
  (eventually #(clusters/formed? (vals @nodes)))
  (run! raft/sync (vals @nodes)))

(defn- restart! [{:keys [nodes] :as cluster} server]
  (raft/close (@nodes server))
  (start! cluster server nil)
  (settle! cluster))

(defn- replace! [{:keys [root nodes] :as cluster} server]
  (let [others (vals (dissoc @nodes server))]
    (raft/close (@nodes server))
    @(raft/remove-server! (first others) server)
    (clusters/delete-tree (io/file root server))
    (doseq [node others]
      @(raft/snapshot! node)
      (eventually #(:purged-log-index (raft/status node))))
    (start! cluster server {:join? true})
    (settle! cluster)))

(defn- submit-some!
  "Before cluster version 4, a snapshot loses types, so what is submitted then goes into another part of the state."
  [{:keys [nodes ^Random random] :as cluster} version]
  (doseq [seed (take 12 (filter #(storable? version %) (repeatedly #(.nextInt random 1000000))))
          :let [node (@nodes (states/pick random names))]]
    (raft/submit!! node [:put (if (< version 4) :before :after) seed])
    (when (= 4 version)
      (raft/submit!! node [:vote :votes (mod seed 15)])))
  (settle! cluster))

(defn- snapshot-formats [{:keys [root nodes]}]
  (set (for [[server node] @nodes]
         (do @(raft/snapshot! node)
             (with-open [in (backup-format/payload
                             (io/input-stream (#'snapshot-check/newest-snapshot (io/file root server))))]
               (.read in))))))

(defn- digests-of [state]
  (update-vals (:before state) #(digests/state-hash % (:writers states/config))))

(defn- run-scenario! [{:keys [nodes levels random] :as cluster}]
  (run! #(start! cluster % nil) names)
  (settle! cluster)
  (doseq [change! [restart! replace!]]
    (submit-some! cluster 3)
    (change! cluster (states/pick random names)))
  (doseq [server names]
    (submit-some! cluster 3)
    (is (= #{1} (snapshot-formats cluster)) "while a member is old, all write its format")
    (swap! levels assoc server 4)
    (restart! cluster server))
  (eventually #(every? (comp #{4} :level raft/status) (vals @nodes)))
  (doseq [change! [restart! replace! restart!]]
    (submit-some! cluster 4)
    (change! cluster (states/pick random names)))
  (submit-some! cluster 4)
  (is (= #{6} (snapshot-formats cluster)))
  (is (not-any? (comp seq :diverged raft/status) (vals @nodes)))
  (mapv raft/state (vals @nodes)))

(deftest replicas-end-up-equal
  (doseq [seed (states/seeds 1)]
    (testing (str "QUORATE_STATE_SEED=" seed)
      (in-directory [root]
        (let [nodes    (atom {})
              replicas (try
                         (run-scenario! {:root root, :nodes nodes, :random (Random. seed)
                                         :servers (zipmap names (clusters/free-addresses 3))
                                         :levels  (atom (zipmap names (repeat 3)))})
                         (finally (run! raft/close (vals @nodes))))]
          (is (every? seq (map (first replicas) [:before :after :votes])))
          (is (apply = (map digests-of replicas)))
          (is (apply = (map #(states/observed (dissoc % :before)) replicas)))
          (is (= #{Float} (set (map class (mapcat (comp keys :votes) replicas))))))))))
