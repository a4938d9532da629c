(ns quorate.released.splits-test
  "What releases store since 0.4.0 is intact: split stores and their backups, fjall's files, queue options, schedules,
  wall-clock deadlines and java.time values. See `quorate.released.store`."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.data :as data]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures])
  (:import (java.time Instant LocalDate)))

(set! *warn-on-reflection* true)

(def ^:private deadline (Instant/parse "2080-01-01T00:00:00Z"))

(defn- check-queue [reports]
  (is (= [3 {:count 50}] ((juxt :attempts :limit) (q/options reports))))
  (is (= [[:leap {:report :leap} "0 3 29 feb *" "Europe/Berlin"]]
         (map (juxt :id :value :cron :zone) (q/schedules reports))))
  (is (= [:later :delayed deadline] ((juxt :value :state :at) (q/job reports "later"))))
  (is (= 1 (q/retry-dead!! reports)))
  (is (= [:broken :ready] ((juxt :value :state) (q/job reports "broken")))))

(defn- check-store [directory child storage split-keys]
  (testing (str child " " storage)
    (with-open [store (kv/open (fixtures/config directory child {:storage storage}))]
      (raft/sync store)
      (is (= (into {} (for [i (range 200)] [i {:born (LocalDate/ofEpochDay i)}])) @(data/map store :users)))
      (is (= [:open 70 30] (map #(:value (kv/get!! store %)) [[:orders 1] [:accounts 1] [:wallets 1]])))
      (is (= {:expires-at deadline} (kv/ttl!! store [:orders 1])))
      (is (= split-keys (map :from (kv/partitions store))))
      (is (= [{:value 60} {:value 40}]
             (:results (kv/txn!! store {:then [[:add [:accounts 1] -10] [:add [:wallets 1] 10]]}))))
      (check-queue (q/queue store :reports)))))

(deftest split-stores-schedules-and-deadlines-are-whole
  (doseq [release (fixtures/releases-since "0.4.0"), storage [:sled :fjall]]
    (testing (str release)
      (fixtures/with-data
       release
       (fn [directory]
         (backup/restore! (str directory "/split.backup") (str directory "/split-restored"))
         (check-store directory "fjall-closed" storage [])
         (doseq [child ["split-closed" "split-fjall-killed" "split-restored"]]
           (check-store directory child storage [nil [:orders] [:users]])))))))
