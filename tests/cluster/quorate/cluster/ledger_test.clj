(ns quorate.cluster.ledger-test
  "Upgrades examples/ledger on three processes, one at a time, while a client makes payments."
  (:require [clojure.java.io :as io]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.cluster.clients :as clients]
            [quorate.cluster.nodes :as nodes]
            [quorate.cluster.process :as process]
            [quorate.clusters :as clusters]
            [quorate.raft :as raft])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private names ["a" "b" "c"])
(def ^:private payers ["ann" "bob" "cat" "dan"])
(def ^:private deposit 1000000000)
(def ^:private price 10)
(def ^:private ^:const pause-ms "Between the payments of a payer, so that starting servers get a processor." 20)
(def ^:private patience-ms (* 1000 clients/wait-seconds))

;; ------------------------------------------------------------------------------------------------------- servers

(defn- start!
  "Starts `server` with the code of `version`."
  [{:keys [folder addresses client-addresses running launched]} server version & {:as settings}]
  (let [settings (merge {:servers addresses, :log-directory (str (io/file folder server))
                         :clients {:listen (client-addresses server)}, :default-command-timeout patience-ms}
                        settings)
        started  (process/interactive nil 'ledger.server [server (pr-str settings)]
                                      :paths ["examples/ledger/src" (str "examples/ledger/v" version)])]
    (swap! launched conj started)
    (swap! running assoc server started)))

(defn- ask [{:keys [running]} server command]
  (clients/ask-all (@running server) command))

(defn- stop! [{:keys [running]} server]
  (is (= 0 (clients/exit! (@running server)))))

(defn- kill! [{:keys [running]} server]
  (process/kill-9 (@running server)))

(defn- await-status
  "The first status of `server` that satisfies `wanted?`."
  [cluster server what wanted?]
  (clusters/poll (str server " " what) clients/wait-seconds
                 #(let [status (ask cluster server :status)]
                    (if (wanted? status) status (clusters/->Miss status)))))

(defn- deploy!
  "Restarts `server` with the code of `version`, and waits until it serves."
  [cluster server version end!]
  (end! cluster server)
  (start! cluster server version)
  (is (nil? (:error (ask cluster server :book)))))

;; ------------------------------------------------------------------------------------------------------ payments

(defn- pay! [{:keys [client results]} payer]
  (let [result (raft/submit!! client {:op :pay, :from payer, :to "shop", :amount price})]
    (swap! results conj (assoc result :payer payer))))

(defn- under-load
  "Calls `(f)` while all payers keep paying. Throws if any payment fails."
  [{:keys [results] :as cluster} f]
  (let [paying?  (atom true)
        threads  (mapv #(future (while @paying? (pay! cluster %) (Thread/sleep pause-ms))) payers)
        progress #(let [goal (+ 20 (count @results))]
                    (clusters/eventually clients/wait-seconds (fn [] (<= goal (count @results)))))]
    (try
      (progress)
      (f)
      (progress)
      (finally
        (reset! paying? false)
        (run! deref threads)))))

(defn- expected-book
  "The book at `version`, if exactly the payments with these `results` were applied."
  [results version]
  (let [account (fn [balance fees] (cond-> {:balance (- balance fees)} (= 2 version) (assoc :fees fees)))]
    (cond-> {:payments (count results)
             :accounts (into {"shop" (account (* price (count results)) 0)}
                             (for [[payer own] (group-by :payer results)]
                               [payer (account (- deposit (* price (count own))) (reduce + (keep :fee own)))]))}
      (= 2 version) (assoc :fee 1))))

(defn- book-of
  "Without the nil fields that the record of version 2 has before the migration."
  [cluster server]
  (update (ask cluster server :book) :accounts update-vals #(into {} (filter val) %)))

(defn- check-all-agree
  "Every server has exactly the acknowledged payments at `version`, and has compared that state with the others'."
  [{:keys [results] :as cluster} version]
  (doseq [server names]
    (is (= (expected-book @results version) (book-of cluster server)) server)
    (let [status (await-status cluster server "to compare its state" #(= (:index %) (:agreed-index %)))]
      (is (= [version nil nil] ((juxt :machine-version (comp seq :diverged) :out-of-service) status)) server))))

;; ------------------------------------------------------------------------------------------------------ the story

(def ^:private refund {:op :refund-fees, :to "ann"})

(defn- upgrade-all-but-one [{:keys [client] :as cluster}]
  (under-load cluster (fn []
                        (deploy! cluster "a" 2 stop!)
                        (deploy! cluster "b" 2 stop!)))
  (testing "the new code behaves like the old"
    (is (= :unknown-operation (ask cluster "a" refund) (ask cluster "c" refund)))
    (check-all-agree cluster 1))
  (testing "the status names the server that holds the version back"
    (await-status cluster "a" "to wait for c" #(= ["c"] (map :server (:machine-version-blockers %)))))
  (testing "the old code continues from the new code's snapshot"
    (under-load cluster #(deploy! cluster "b" 1 stop!))
    (check-all-agree cluster 1))
  (under-load cluster #(deploy! cluster "b" 2 kill!))
  (is (= 1 (raft/machine-version client)))
  (is (not-any? :fee @(:results cluster))))

(defn- upgrade-the-last [{:keys [client] :as cluster}]
  (under-load cluster (fn []
                        (deploy! cluster "c" 2 stop!)
                        (is (= 2 (raft/await-machine-version client 2)))))
  (check-all-agree cluster 2))

(defn- start-old-code [cluster]
  (stop! cluster "c")
  (start! cluster "c" 1)
  (let [{:keys [out-of-service]} (await-status cluster "c" "to stop applying" :out-of-service)]
    (is (re-find #"needs machine version 2, but its code has version 1\. Restart it with" out-of-service))
    (doseq [command [:book {:op :deposit, :to "ann", :amount 1}]
            :let    [{:keys [error message]} (ask cluster "c" command)]]
      (is (= :raft/unavailable error))
      (is (str/includes? (str message) out-of-service)))))

(defn- replace-server! [{:keys [folder] :as cluster} server]
  (kill! cluster server)
  (clusters/delete-tree (io/file folder server))
  (start! cluster server 2 :join? true)
  (await-status cluster server "to vote again" (comp #{:follower :leader} :role)))

(defn- check-results [{:keys [client results]}]
  (let [ordered (sort-by :receipt @results)]
    (is (= (range 1 (inc (count ordered))) (map :receipt ordered)) "no receipt is missing or repeated")
    (is (= [nil 1] (dedupe (map :fee ordered))) "the fee begins at one position of the log")
    (is (= {:refunded (count (filter #(and (:fee %) (= "ann" (:payer %))) ordered))}
           (raft/submit!! client refund)))))

(defn- with-ledger
  "Calls `f` with a cluster of version 1, in which all payers have money."
  [f]
  (nodes/with-folder
    (fn [folder]
      (let [cluster {:folder           folder
                     :addresses        (zipmap names (clusters/free-addresses 3))
                     :client-addresses (zipmap names (clusters/free-addresses 3))
                     :running          (atom {})
                     :launched         (atom [])
                     :results          (atom [])}]
        (run! #(start! cluster % 1) names)
        ;; Otherwise the client's timeout would include the start of three JVMs, and hide one that has exited.
        (doseq [server names]
          (is (nil? (:error (ask cluster server :status))) server))
        (with-open [^Closeable client (raft/connect {:servers (vec (vals (:client-addresses cluster)))
                                                     :connect-timeout-ms patience-ms, :log-level :error
                                                     :default-command-timeout patience-ms})]
          (doseq [payer payers]
            (is (= :ok (raft/submit!! client {:op :deposit, :to payer, :amount deposit}))))
          (f (assoc cluster :client client)))))))

(deftest a-ledger-is-upgraded-under-load
  (with-ledger
    (fn [cluster]
      (testing "the version stays while one server has the old code"
        (upgrade-all-but-one cluster))
      (testing "the migration runs once all have the new code"
        (upgrade-the-last cluster))
      (testing "the old code then stops, and the new code resumes"
        (under-load cluster (fn []
                              (start-old-code cluster)
                              (deploy! cluster "c" 2 stop!))))
      (testing "a replaced server gets the cluster's state"
        (under-load cluster #(replace-server! cluster "a"))
        (check-all-agree cluster 2))
      (check-results cluster)
      (testing "no server ever reported a divergence"
        (is (empty? (mapcat #(re-seq #".*differs from.*" (process/err-text %)) @(:launched cluster))))))))
