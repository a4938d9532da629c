(ns quorate.ring.splits-test
  "What the HTTP API says about a split that does not finish in time."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.futures :as futures]
            [quorate.kv :as kv]
            [quorate.ring.api :as api]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

;; Every timeout was answered with 202, even if the leader had been lost before it recorded the split.
(deftest only-a-recorded-split-is-in-progress
  (with-open [cluster (clusters/start 3 (assoc api/patient :replicas 3))]
    (let [store  (qt/node cluster "a")
          server (api/serve store :admin-token api/admin)
          answer (fn [query]
                   ;; A real request ends like this only if the leader is lost between its read and its proposal.
                   (with-redefs [kv/split! (fn [& _]
                                             (futures/then (futures/done nil)
                                                           (fn [_] (throw (errors/error :raft/command-timeout "")))))]
                     (api/call server (str "POST /_partitions/split?force=true&" query))))]
      (let [{:keys [status retry-after text]} (answer "at=m")]
        (is (= 503 status))
        (is retry-after)
        (is (re-find #"may or may not begin" text)))
      @(kv/raw-split! store "g" {:force? true})
      (is (= 204 (:status (answer "at=g"))))
      (is (eventually #(nil? (kv/split-progress store))))
      (let [split (kv/raw-split! store "m" {:force? true})]
        (loop [] (when-not (or (kv/split-progress store) (future-done? split)) (Thread/sleep 1) (recur)))
        (qt/partition! cluster "a")
        (let [{:keys [status]} (answer "at=m")]
          (is (contains? (if (kv/split-progress store) #{202} #{202 204}) status) "unless it was faster than the test"))
        (doseq [other ["at=n" "at=%22m%22&edn=true"]]
          (is (re-find #"may or may not begin" (:text (answer other))) other))))))
