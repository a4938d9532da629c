(ns quorate.large-results-test
  "Small writes that return large values."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

;; Their results wait for the JVM with one shared copy of the value, between the small results of other writes.
(deftest concurrent-writes-that-lose-each-get-the-whole-value
  (with-open [cluster (clusters/start 1)]
    (let [store   (qt/node cluster "a")
          large   (.repeat "x" 200000)
          patient {:timeout-ms 60000}
          _       (kv/put!! store :report large patient)
          calls   (mapv (fn [n] [(kv/put! store :report n (assoc patient :if-absent? true))
                                 (kv/add! store :n 1 patient)])
                        (range 200))]
      (is (= [[false true]]
             (distinct (for [[lost _] calls]
                         [(:succeeded? @lost) (boolean (some #{large} (tree-seq map? vals @lost)))]))))
      (run! (comp deref second) calls)
      (is (= 200 (:value (kv/get!! store :n)))))))
