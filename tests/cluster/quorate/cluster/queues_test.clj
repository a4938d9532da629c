(ns quorate.cluster.queues-test
  "What becomes of jobs and readers when their process is killed."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.cluster.beside :as beside]
            [quorate.queues :as q]))

(set! *warn-on-reflection* true)

(deftest a-killed-consumer-s-jobs-are-back-and-its-reader-goes-on-here
  (beside/with-process "quorate.cluster.consumer" "ready"
    (fn [store ^Process consumer said]
      (let [queue (q/queue store :jobs)
            take! #(q/take!! queue {:timeout-ms 60000})]
        (is (= {:count 4, :held 2} (select-keys @queue [:count :held])) (said))
        (.destroyForcibly consumer)
        (testing "first what it had not taken"
          (is (= [[2 1] [3 1]] (map (juxt deref :attempt) (doall (repeatedly 2 take!))))))
        (testing "then its jobs, when its session is over"
          (is (= [[0 2] [1 2]] (map (juxt deref :attempt) (doall (repeatedly 2 take!))))))
        (with-open [reader (q/reader (q/log store :events) :billing)]
          (is (= [2 3] (deref (future (into [] (take 2) reader)) 60000 :late))))))))
