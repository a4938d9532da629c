(ns quorate.access.roles-test
  "Producers and consumers can do their whole job through a client, and no grant reaches further than documented."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private wait-ms 60000)

(def ^:private grants
  {"producer" {:produce-queues [:mail :gone], :produce-logs [:events :gone]}
   "consumer" {:consume-queues [:mail], :consume-logs [:events]}
   "operator" {:administer-queues [:audited]}
   "worker"   {:queues [:audited]}
   "auditor"  {:administer-queues [:audited], :produce-queues [:audit]}
   "reader"   {:read-edn [nil], :write ["x"]}})

(def ^:private tokens (for [[token grant] grants] (assoc grant :token token, :name token, :data [:count])))

(def ^:private ^:dynamic *cluster* nil)

;; Partitioned, so that a transaction with a key and a job has two phases.
(use-fixtures :once
  (fn [run]
    (with-open [cluster (qt/cluster 1 {:default-command-timeout wait-ms, :replicas 1, :clients {:tokens tokens}})]
      (binding [*cluster* cluster]
        (run)))))

(defn- member [] (qt/node *cluster* "a"))

(defn- client
  "A client that adds the failures of its background work to the atom `reports`."
  (^Closeable [token] (client token (atom [])))
  (^Closeable [token reports] (qt/client *cluster* {:token token, :error-fn #(swap! reports conj %)})))

(defn- error-of [f]
  (try (f) nil (catch ExceptionInfo e (:error (ex-data e)))))

(defn- denials [reports]
  (filter #(re-find #"denied|not allowed" (pr-str %)) @reports))

(deftest a-producer-and-a-worker-share-a-bounded-queue
  (let [options {:attempts 1, :limit {:count 2}, :dead :letters}
        reports (atom [])
        handled (promise)]
    (q/queue (member) :mail options)
    (with-open [producer (client "producer" reports), consumer (client "consumer" reports)]
      (let [out (q/queue producer :mail options), in (q/queue consumer :mail options)]
        (run! #(q/put!! out %) [:bad :good])
        (testing "a full queue makes its producer wait"
          (is (= :queues/full (error-of #(q/put!! out :late {:timeout-ms 300}))))
          (let [blocked (q/put! out :last)]
            (with-open [_ (q/work! in #(case @%, :bad (throw (ex-info "bad" {})), :last (deliver handled true), nil))]
              (is (deref blocked wait-ms nil))
              (is (deref handled wait-ms nil)))))
        (is (= :bad (:job @(q/take!! (q/queue (member) :letters) {:timeout-ms wait-ms}))))
        (is (= :raft/denied (error-of #(q/queue consumer :mail {:attempts 2}))))
        (is (thrown-with-msg? ExceptionInfo #"token producer .*:mail.*--administer-queue" (q/purge!! out)))))
    (is (empty? (denials reports)))))

(deftest a-producer-and-a-reader-share-a-bounded-log
  (let [options {:limit {:count 2}}
        reports (atom [])]
    (q/log (member) :events options)
    (with-open [producer (client "producer" reports), consumer (client "consumer" reports)]
      (let [out (q/log producer :events options), in (q/log consumer :events options)]
        (run! #(q/append!! out %) [1 2])
        (let [blocked (q/append! out 3)]
          (with-open [^Closeable reader (q/reader in :r {:auto-commit? false})]
            (is (= [1 true] [(first reader) (q/seen!! reader)])))
          (is (deref blocked wait-ms nil)))
        (testing "the position is stored"
          (with-open [^Closeable reader (q/reader in :r)]
            (is (= [2 3] (into [] (take 2) reader)))))))
    (is (empty? (denials reports)))))

(deftest a-producer-that-recreates-a-queue-or-log-sets-no-options
  (with-open [producer (client "producer")]
    (let [open  (fn [store] [(q/queue store :gone {:attempts 1}) (q/log store :gone {:keep {:count 1}})])
          own   (open (member))
          [queue log] (open producer)
          count (d/atom producer :count 0)]
      (doseq [write! [#(do (q/put!! queue 1) (q/append!! log 1))
                      #(d/dosync producer (swap! count inc) (q/put! queue 1) (q/append! log 1))]]
        (run! q/delete!! own)
        (write!)
        (is (= [25 {}] [(:attempts (q/options queue)) (q/options log)]))))))

;; Resetting :dead got past a check that looked only at the new options.
(deftest changing-options-needs-a-grant-to-the-current-dead-letter-queue
  (let [queue (q/queue (member) :audited {:dead :audit})]
    (doseq [token ["worker" "operator"]]
      (with-open [store (client token)]
        (is (= :raft/denied
               (error-of #(q/configure!! (q/queue store :audited) {:dead nil, :attempts 1}))
               (error-of #(kv/delete!! store [:quorate.queues/options :queue :audited]))
               (error-of #(kv/delete-range!! store [:quorate.queues/options :queue :audited]))))))
    (is (= :audit (:dead (q/options queue))))
    (with-open [store (client "auditor")]
      (is (= [:audited :dead] (:dead (q/configure!! (q/queue store :audited) {:dead nil})))))))

(deftest a-reader-declares-maps-but-no-queues-or-logs
  (with-open [store (client "reader")]
    (is (= [nil :raft/denied :raft/denied]
           (for [prefix [[:users] [:quorate.queues/queue :phantom] [:quorate.queues/log :phantom]]]
             (error-of #(kv/txn!! store {:then [[:declare prefix]]})))))))
