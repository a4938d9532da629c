(ns quorate.released.structures-test
  "Structures, queues, groups, partitions, backups and recordings written by releases since 0.3.0 are intact."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.data :as data]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as queues]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.replay :as replay])
  (:import (java.lang AutoCloseable)))

(set! *warn-on-reflection* true)

(def ^:private partitioned {:replicas 1, :split-at [[:orders] [:users]]})

(def ^:private engines [nil {:storage :fjall}])

(defn- with-data [f]
  (doseq [release (fixtures/releases-since "0.3.0")]
    (testing (str release)
      (fixtures/with-data release f))))

(defn- finish-job! [queue timeout-ms]
  (when-let [job (queues/take!! queue {:timeout-ms timeout-ms})]
    (queues/done!! job)
    @job))

(defn- check-queues [store]
  (let [mail (queues/queue store :mail)]
    (is (= [1 2 3 4] (vec (repeatedly 4 #(finish-job! mail 30000)))))
    (is (nil? (finish-job! mail 100)) "the delayed job is not due")
    (is (= 1 (:count @mail))))
  (is (= [0 "no address"] ((juxt :job :reason) (finish-job! (queues/queue store [:mail :dead]) 30000))))
  (with-open [^AutoCloseable reader (queues/reader (queues/log store :events) :billing)]
    (is (= [4 5] (deref (future (into [] (take 2) reader)) 30000 :timeout)))))

(defn- check-store [directory child more]
  (testing (str child " " more)
    (with-open [^AutoCloseable store (kv/open (fixtures/config directory child more))]
      (raft/sync store)
      (is (= {:workers 5} @(data/atom store :config {})))
      (is (= (into {} (for [i (range 300)] [i {:name (str "user " i)}])) @(data/map store :users)))
      (is (= #{"ada" "bob"} @(data/set store :online)))
      (is (= 8 (:value (kv/add!! store :visits 1))))
      (is (= "typed" (:value (kv/get!! store "same"))))
      (is (= "raw" (slurp (:value @(kv/raw-get store (.getBytes "same"))))))
      (is (= "x" (:value (kv/get!! store [:session 1]))) "a TTL does not run while the cluster is stopped")
      (check-queues store)
      (with-open [^AutoCloseable grant (locks/acquire!! store :nightly {:timeout-ms 30000})]
        (is (< (long (:value (kv/get!! store :last-token))) (long (:token grant))) "fencing tokens increase")))))

(deftest stores-open
  (doseq [engine engines]
    (with-data
      (fn [directory]
        (check-store directory "data-closed" engine)
        (check-store directory "data-killed" engine)
        (check-store directory "partitions" (merge partitioned engine))))))

(deftest stores-split
  (with-data
    (fn [directory]
      (doseq [[child more] {"data-killed" nil, "partitions" partitioned}]
        (with-open [^AutoCloseable store (kv/open (fixtures/config directory child more))]
          (is (true? (kv/split!! store [:session] (when-not more {:force? true, :replicas 1})))))
        (check-store directory child more)))))

(deftest backups-restore
  (doseq [engine engines]
    (with-data
      (fn [directory]
        (doseq [[file more] {"data" nil, "partitions" partitioned}]
          (backup/restore! (str directory "/" file ".backup") (str directory "/" file "-restored"))
          (check-store directory (str file "-restored") (merge more engine)))))))

(deftest groups-open
  (with-data
    (fn [directory]
      (let [machine {:initial-state 0, :reducer fixtures/sum}]
        (with-open [^AutoCloseable node (raft/start (fixtures/config directory "groups" machine))]
          (is (= [45 10] (mapv #(raft/state % {:consistency :linearizable})
                               [node (raft/start-group node "orders" machine)]))))))))

(deftest recordings-replay
  (with-data
    #(is (= {:ok? true, :entries 10} (select-keys (replay/run (str % "/sum.rec") fixtures/sum) [:ok? :entries])))))
