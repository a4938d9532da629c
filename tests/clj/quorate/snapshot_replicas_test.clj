(ns quorate.snapshot-replicas-test
  "Replicas of generated states stay equal while their servers are restarted and replaced. See `quorate.states` for
  longer runs."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec :as codec]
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

(defn- storable? [seed]
  (nil? (failure (codec/through-snapshot (codec/machine-types states/config) (states/state seed) Long/MAX_VALUE))))

(defn- start! [{:keys [root servers nodes]} server more]
  (swap! nodes assoc server
         (raft/start (merge states/config more
                            {:this-server server, :servers servers, :log-directory (io/file root server)
                             :log-level :error, :log-bytes clusters/log-bytes, :log-keep-entries 1
                             :timeout-ms clusters/election-ms, :default-command-timeout 60000
                             :reducer reducer, :initial-state {}}))))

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

(defn- submit-some! [{:keys [nodes ^Random random] :as cluster}]
  (doseq [seed (take 12 (filter storable? (repeatedly #(.nextInt random 1000000))))
          :let [node (@nodes (states/pick random names))]]
    (raft/submit!! node [:put :states seed])
    (raft/submit!! node [:vote :votes (mod seed 15)]))
  (settle! cluster))

(defn- run-scenario! [{:keys [nodes random] :as cluster}]
  (run! #(start! cluster % nil) names)
  (settle! cluster)
  (doseq [change! [restart! replace! restart!]]
    (submit-some! cluster)
    (change! cluster (states/pick random names)))
  (submit-some! cluster)
  (is (not-any? (comp seq :diverged raft/status) (vals @nodes)))
  (mapv raft/state (vals @nodes)))

(deftest replicas-end-up-equal
  (doseq [seed (states/seeds 1)]
    (testing (str "QUORATE_STATE_SEED=" seed)
      (in-directory [root]
        (let [nodes    (atom {})
              replicas (try
                         (run-scenario! {:root root, :nodes nodes, :random (Random. seed)
                                         :servers (zipmap names (clusters/free-addresses 3))})
                         (finally (run! raft/close (vals @nodes))))]
          (is (every? seq (map (first replicas) [:states :votes])))
          (is (apply = (map states/observed replicas)))
          (is (= #{Float} (set (map class (mapcat (comp keys :votes) replicas))))))))))
