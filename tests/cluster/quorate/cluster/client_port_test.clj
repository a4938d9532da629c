(ns quorate.cluster.client-port-test
  "CLIENT_PORT and READ_REPLICA on real servers."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.http :as http]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.kv :as kv]))

(set! *warn-on-reflection* true)

(def ^:private token "an-admin-token-for-tests")

(defn- alone [folder]
  (clients/with-port (nodes/variables folder [] (first (clusters/server-ports 1)))))

(deftest a-client-needs-the-admin-token-and-the-right-port
  (nodes/with-folder
    (fn [folder]
      (let [[{:keys [port variables]} :as servers] (nodes/start (assoc (alone folder) "ADMIN_TOKEN" token))]
        (with-open [store (clients/connect servers :token token)]
          (is (:succeeded? (kv/put!! store :k 1))))
        (is (= :raft/denied (:error (clients/refusal servers))))
        (is (= :raft/denied (:error (clients/refusal servers :token (str "not-" token)))))
        (doseq [[kind wrong] {#"HTTP" port, #"Raft" (+ 10000 port)}
                :let [{:keys [error message]} (clients/refusal servers :servers [(str "127.0.0.1:" wrong)])]]
          (is (= :raft/refused error) message)
          (is (re-find kind message))
          (is (re-find #"CLIENT_PORT" message)))
        (testing "a client port that is in use prevents the start"
          (let [taken (variables "CLIENT_PORT")
                other (process/launch (assoc (alone folder) "CLIENT_PORT" taken))]
            (is (= 1 (process/wait-exit other clients/wait-seconds)))
            (is (re-find (re-pattern (str taken)) (process/err-text other)))))))))

(deftest a-read-replica-serves-clients-and-never-costs-the-quorum
  (clients/with-servers ["a"]
    (fn [{:strs [a]}]
      (let [ports     {"a" (:port a), "r" (first (clusters/server-ports 1))}
            variables (clients/with-port (nodes/named nil ports "r" "READ_REPLICA" true
                                                      "DATA_DIR" (str (get-in a [:variables "DATA_DIR"]) "-replica")))]
        ;; The first TTL is too long to explain the removal.
        (doseq [[n ttl-ms stop!] [[1 3600000 process/terminate] [2 3000 process/kill-9]]
                :let [[replica] (nodes/start (assoc variables "READ_REPLICA_TTL_MS" ttl-ms))]]
          (with-open [store (clients/connect [replica])]
            (is (= n (:value (kv/add!! store :starts 1)))))
          (is (eventually #(= {"a" true, "r" false} (clients/members a))))
          (stop! replica)
          (is (eventually #(= {"a" true} (clients/members a))) (process/report replica))
          (is (eventually #(http/ready? a))))))))
