(ns quorate.released.jobs-test
  "What stores hold since 0.5.0 is intact: ordering keys, successors, pauses, concurrency limits, six-field schedules,
  the errors and counts of jobs, and the large values that sled keeps in separate files. See `quorate.released.store`."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]))

(set! *warn-on-reflection* true)

(defn- finish-jobs! [queue n]
  (vec (repeatedly n #(let [job (q/take!! queue {:timeout-ms 60000})]
                        (q/done!! job)
                        @job))))

(defn- check-ledger [ledger]
  (is (nil? (q/take!! ledger {:timeout-ms 100})) "the queue is paused")
  (is (= {:concurrency 1, :retry-max-ms 5000, :retry-jitter 0.5, :paused? true}
         (select-keys (q/options ledger) [:concurrency :retry-max-ms :retry-jitter :paused?])))
  (is (= {:completed 1, :failed 1} (select-keys (q/stats ledger) [:completed :failed])))
  (is (= [:delayed "no funds"] ((juxt :state :error) (q/job ledger :failed))))
  (is (= [:ready :blocked :blocked] (map :state (:jobs (q/jobs ledger {:key "ada"})))))
  (is (= [[:leap "0 0 3 29 feb ?" "Europe/Berlin" true]]
         (map (juxt :id :cron :zone :skip-if-unfinished?) (q/schedules ledger))))
  (q/resume!! ledger)
  (is (= [100 -30 5] (remove #{50} (finish-jobs! ledger 4)))))

(defn- check-store [directory child storage]
  (testing (str child " " storage)
    (with-open [store (kv/open (fixtures/config directory child {:storage storage}))]
      (raft/sync store)
      (is (= [] (remove #(= (fixtures/large-value %) (:value (kv/get!! store [:large %]))) (range 50))))
      (check-ledger (q/queue store :ledger))
      (when (= "jobs-sled-killed" child)
        (is (= ["v1" "v2"] (finish-jobs! (q/queue store :reindex) 2)) "the held job precedes its successor")))))

(deftest job-control-and-large-values-are-whole
  (doseq [release (fixtures/releases-since "0.5.0"), storage [:sled :fjall]]
    (testing (str release)
      (fixtures/with-data
       release
       (fn [directory]
         (backup/restore! (str directory "/jobs.backup") (str directory "/jobs-restored"))
         (doseq [child ["jobs-sled-closed" "jobs-fjall-closed" "jobs-sled-killed" "jobs-restored"]]
           (check-store directory child storage)))))))
