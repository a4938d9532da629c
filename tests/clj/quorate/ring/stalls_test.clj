(ns quorate.ring.stalls-test
  "`/_cluster` and `quorate status` show what the engine reports of stalls, pauses and transfers."
  (:require [clojure.string :as str]
            [clojure.test :refer [are deftest is]]
            [quorate.cli.servers :as servers]
            [quorate.cli.tables :as tables]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.engine :as engine]
            [quorate.ring.api :as api]
            [quorate.ring.cluster :as cluster]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

;; Its native threads go on answering, so it looked healthy.
(deftest a-server-whose-jvm-stands-still-has-a-problem
  (with-open [cluster (clusters/start 2 api/patient)]
    (let [http    (api/serve (qt/node cluster "a") :admin-token api/admin)
          problem #(-> (api/data http "GET /_cluster") :members second :status :problem str)
          handle  (:handle (:quorate.raft/runtime (qt/node cluster "b")))
          resume  (promise)
          poll!   engine/poll!]
      (with-redefs [engine/poll! (fn [polled & more] (when (= handle polled) @resume) (apply poll! polled more))]
        (try (is (eventually #(re-find #"Its JVM has not responded for \d+ s" (problem))))
             (finally (deliver resume true))))
      (is (eventually #(not (str/includes? (problem) "JVM")))))))

(defn- overview
  "The content of `/_cluster` for the voters a, b and c with these statuses; nil is one that does not answer."
  [& statuses]
  (let [names  ["a" "b" "c"]
        voters (for [server names] {:name server, :voter true})]
    {:partitions [{:partition 1, :servers names, :leader "a"} {:partition 2, :servers ["c"], :leader "c"}]
     :members    (map #(#'cluster/entry {} {:name %1, :status (some-> %2 (assoc :members voters))}) names statuses)}))

(deftest the-status-names-each-stall-and-transfer
  (let [transfer {:server "c", :group "partition-1", :sent-bytes 1024, :total-bytes 4096}]
    (is (= ["a: Advice. Its replicas of these partitions are stalled or failing: 1, 2."
            "b: Its disk is stalled or failing."
            "a is sending a snapshot of partition-1 to c: 1.0 KiB of 4.0 KiB."]
           (->> (overview {:problem "Advice.", :stalled-partitions [1 2], :snapshot-transfers [transfer]}
                          {:stalled true} {})
                tables/members
                (drop 4)
                (map str/trim))))))

(deftest the-status-fails-if-stalls-leave-no-working-majority
  (are [expected statuses] (= expected (some->> (#'servers/blocked-majority (apply overview statuses))
                                                (re-find #"voters|: .*")))
    nil      [{:stalled true} {} {}]
    nil      [{:stalled true} {:stalled-partitions [1]} {}]
    nil      [{} nil nil]
    "voters" [{:stalled true} {:stalled true} {}]
    "voters" [{} {:stalled true} nil]
    ": 1."   [{:stalled-partitions [1]} {:stalled-partitions [1]} {}]
    ": 2."   [{} {} {:stalled-partitions [1 2]}]))

(deftest the-status-fails-if-no-majority-has-room
  (let [full {:out-of-space true}]
    (are [blocked? statuses] (= blocked? (some? (some->> (dissoc (apply overview statuses) :partitions)
                                                         (#'servers/blocked-majority)
                                                         (re-find #"voters are out of space"))))
      false [full {} {}]
      true  [{} full full]
      true  [{} full nil]
      true  [{} full {:stalled true}])
    (is (re-find #"partitions are out of space: 2\." (#'servers/blocked-majority (overview {} {} full))))))
