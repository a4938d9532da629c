(ns quorate.slow-node-test
  "A node that is catching up, or whose cluster is being upgraded, neither fails nor slows down its callers."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.node :as node]
            [quorate.impl.node.cluster-version :as cluster-version]
            [quorate.impl.node.coordination :as coordination]
            [quorate.impl.per-node :as per-node]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store* nil)

(use-fixtures :once (fn [run]
                      (with-open [cluster (qt/cluster 1 {:default-command-timeout 120000, :session-ms 120000})]
                        (binding [*store* (qt/node cluster "a")]
                          (run)))))

(defn- with-status
  "Calls `f` with a runtime that has yet to learn the cluster version, and whose status includes `(overrides)`."
  [overrides f]
  (let [rt     (assoc (node/store-runtime *store*) :states (per-node/states))
        status node/status]
    (with-redefs [node/status #(cond-> (status %) (identical? rt %) (merge {:leader "a"} (overrides)))]
      (f rt))))

(defn- refused? [rt]
  (try (cluster-version/require! rt 2 "This")
       false
       (catch ExceptionInfo _ true)))

(deftest a-long-catch-up-is-not-mistaken-for-an-old-member
  (doseq [behind [nil ["old"]]]
    (with-status (constantly {:level 0, :level-behind behind})
      (fn [rt]
        (cluster-version/at-least? rt 2)
        (swap! (cluster-version/known rt) update :since - 3600000000000)
        (is (= (some? behind) (refused? rt)))))))

(deftest a-mixed-cluster-does-not-cost-a-status-per-command
  (let [reads (atom 0), level (atom 1)]
    (with-status (fn [] (swap! reads inc) {:level @level, :level-behind ["old"]})
      (fn [rt]
        (is (not-any? true? (repeatedly 2000 #(cluster-version/at-least? rt 2))))
        (is (< @reads 1000))
        (reset! level 2)
        (is (not (refused? rt)) "a refusal never rests on a cached status")
        (reset! (cluster-version/known rt) {:version 0})
        (reset! level 1)
        (is (not (cluster-version/at-least? rt 2)))
        (reset! level 2)
        (is (eventually #(cluster-version/at-least? rt 2)))))))

(deftest a-leader-ref-opens-while-the-locks-cannot-be-read
  (kv/put!! *store* [:quorate.locks/line :role (random-uuid)] {:server "a", :note nil})
  (let [hasty (assoc-in *store* [:quorate.raft/runtime :config :default-command-timeout] 50)
        seen  (promise)
        late  (promise)]
    (with-open [^java.io.Closeable leader
                (with-redefs [notices/dispatch! (fn [& args] (deliver late args))]
                  (let [leader (l/leader hasty :role)]
                    (is (some? (deref late 120000 nil)))
                    leader))]
      (add-watch leader :seen (fn [_ _ old new] (deliver seen [old (:server new)])))
      (apply notices/dispatch! (deref late 0 nil))
      (is (= [nil "a"] (deref seen 120000 :late)))
      (is (= "a" (:server @leader))))))

(deftest a-key-can-be-reused-before-its-write-completes
  (let [rt       (node/store-runtime *store*)
        tracked  #(:ephemeral-keys (coordination/usage rt))
        reused   (promise)
        written! coordination/written!
        path     (ArrayList. ["path"])
        buffer   (byte-array [1])]
    (kv/put!! *store* [:id (byte-array [2])] 1 {:while-alive? true})
    (with-redefs [coordination/written! (fn [& args] @reused (apply written! args))]
      (let [answers (mapv #(kv/put! *store* % 1) [path [:id buffer]])]
        (.add path (Object.))
        (aset-byte buffer 0 2)
        (deliver reused true)
        (is (every? (comp :succeeded? deref) answers))))
    (is (= 1 (tracked)) "the ephemeral key was not overwritten")))
