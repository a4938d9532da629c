(ns quorate.model-test
  "Short forms of `make model` and `make churn`."
  (:require [clojure.test :refer [deftest is]]
            [quorate.churn :as churn]
            [quorate.clusters :as clusters]
            [quorate.model :as model]))

(set! *warn-on-reflection* true)

(deftest a-random-history-matches-the-model
  (let [plan (model/plan 73 240)
        {:keys [commits violations]} (model/run plan 120 {:log-bytes clusters/log-bytes})]
    (is (= (set (map :op model/steps)) (set (map :op plan))) "choose a seed that covers every kind of step")
    (is (= [] violations))
    (is (= #{:job :controlled :entry :lock} (set (keys commits))))))

;; Heap and RSS are left to `make churn`, because other tests share this JVM.
(deftest deleted-queues-and-atoms-leave-nothing-behind
  (churn/with-stores (fn [stores baseline] (is (nil? (churn/churn! stores baseline 0 600))))))
