(ns quorate.partition-recovery-test
  "Recovering a partitioned store, or one of its partitions, from Clojure, Java and the command line."
  (:require [clojure.java.io :as io]
            [clojure.java.shell :as shell]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.cli.support :refer [failure output]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (quorate.java Backup Backup$Loss Backup$Survivor KvStore)))

(set! *warn-on-reflection* true)

(defn- open ^Closeable [dir]
  (kv/open {:this-server "a", :servers ["a"], :log-directory dir, :log-bytes clusters/log-bytes
            :default-command-timeout 60000}))

(defn- in-java ^KvStore [store]
  (-> (doto (.getDeclaredConstructor KvStore (into-array Class [Object])) (.setAccessible true))
      (.newInstance (object-array [store]))))

(defn- values [store]
  (mapv #(:value (kv/get!! store %)) ["a" "h" "z"]))

(deftest a-store-is-recovered-offline-and-its-missing-partitions-online
  (clusters/with-directory
    (fn [root]
      (let [[dir whole split restored] (map #(str root "/" %) ["data" "whole.backup" "split.backup" "restored"])]
        (with-open [store (open dir)]
          (run! #(kv/put!! store % :old) ["a" "h" "z"])
          (backup/save! store whole)
          (is (thrown-with-msg? ExceptionInfo #"no partitions" (backup/survey-partition store 1)))
          (run! #(kv/split!! store % {:force? true}) ["g" "n"])
          (run! #(kv/put!! store % :new) ["a" "h" "z"])
          (backup/save! store split))
        (testing "a backup of a store that began undivided needs no partition options"
          (is (re-find #"3 partitions" (:found (first (backup/verify split)))))
          (backup/restore! split restored)
          (with-open [store (open restored)]
            (is (= [:new :new :new] (values store)))))
        (doseq [lost ["group-partition-2" "group-partition-3"]]
          (is (.renameTo (io/file dir lost) (io/file root lost))))
        (let [{:keys [partitions missing-partitions groups warning]} (backup/survey dir)]
          (is (= [[1] [2 3] []] [partitions (map :partition missing-partitions) groups]))
          (is (re-find #"atomicity" warning)))
        (is (thrown-with-msg? ExceptionInfo #"group-partition-2, group-partition-3" (backup/recover! dir)))
        (Backup/recover (.toPath (io/file dir)) #{Backup$Loss/MISSING_PARTITIONS})
        (with-open [store (open dir)]
          (is (= :new (:value (kv/get!! store "a"))))
          (doseq [[number opts message] [[2 nil #"No current replica"]
                                         [4 nil #"only 1 to 3"]
                                         ["2" nil #"by its number"]
                                         [2 {:empty? "false"} #"true or false"]
                                         [2 {:empty? true, :backup whole} #"only one of"]]]
            (is (thrown-with-msg? ExceptionInfo message (backup/recover-partition! store number opts))))
          (Backup/recoverPartitionFrom (in-java store) 2 (.toPath (io/file whole)))
          (Backup/resetPartition (in-java store) 3)
          (is (= [:new :old nil] (values store)))
          (is (= 2 (kv/count-keys!! store nil))))))))

(deftest each-loss-needs-its-own-flag
  (clusters/with-directory
    (fn [root]
      (let [[dir lagging] (map #(str root "/" %) ["data" "lagging"])
            split!        #(with-open [store (open dir)]
                             (kv/put!! store "h" :kept)
                             (kv/split!! store % {:force? true})
                             (is (clusters/eventually (fn [] (nil? (kv/split-progress store))))))
            recover       (fn [run & flags] (apply run "unused.invalid" "recover" lagging "--force" flags))]
        (split! "g")
        (is (= 0 (:exit (shell/sh "cp" "-R" dir lagging))))
        (split! "n")
        ;; The survivor lacks partition 1, and its map lacks the split of partition 2.
        (doseq [group ["group-partition-1" "group-partition-2"]]
          (is (.renameTo (io/file lagging group) (io/file root group))))
        (is (.renameTo (io/file dir "group-partition-2") (io/file lagging "group-partition-2")))
        (is (re-find #"^1 .*group-partition-1.*--partial" (recover failure "--lose-moved-keys")))
        (is (re-find #"^1 .*missed a split.*--lose-moved-keys" (recover failure "--partial")))
        (is (re-find #"(?s)Partition 1 is missing.*must stay off" (recover output "--partial" "--lose-moved-keys")))
        (with-open [store (open lagging)]
          (is (= :kept (:value (kv/get!! store "h")))))))))

(deftest a-partition-is-recovered-from-its-survivor
  (with-open [^Closeable cluster (clusters/start 3 {:replicas 2, :default-command-timeout 60000, :timeout-ms 1000})]
    (let [store (qt/node cluster "a")]
      (kv/put!! store "a" 1)
      (kv/move!! store 1 ["b" "c"])
      (kv/put!! store "h" 2)
      (qt/kill! cluster "c")
      ;; "b" has to notice the loss of its quorum, and "a" may still be deleting its former replica.
      (is (clusters/eventually #(let [{:keys [leader survivors]} (backup/survey-partition store 1)]
                                  (and (nil? leader) (= ["b"] (map :server (remove :outdated? survivors)))))))
      (is (= "b" (.server ^Backup$Survivor (first (Backup/survivors (in-java store) 1)))))
      (let [{:keys [leader survivors unreachable warning]} (backup/recover-partition! store 1 {:server "b"})]
        (is (= [nil "b" ["c"]] [leader (:server (first survivors)) unreachable]))
        (is (re-find #"atomicity" warning)))
      (is (= [1 2 nil] (values store)))
      (is (< 1e12 (:revision (kv/put!! store "z" 3)))))))
