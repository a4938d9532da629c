(ns quorate.fenced-order-test
  "A `Lock` changes neither the order nor the outcome of its thread's writes."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters]
            [quorate.kv :as kv]
            [quorate.locks :as l])
  (:import (java.util.concurrent.locks Lock)))

(set! *warn-on-reflection* true)

;; The fence makes them cross-partition commits, of which those on other keys overtook a waiting one.
(deftest pipelined-writes-to-a-partition-keep-their-order
  (clusters/with-nodes ["a"] #(kv/open (assoc % :replicas 1, :split-at [[:users]])) kv/close
    (fn [{store "a"}]
      (let [^Lock lock (l/lock store :import)]
        (.lock lock)
        (try
          (let [writes    (mapv #(kv/put! store [:users %] true) [:data :data :data :ready])
                revisions (mapv (comp :revision deref) writes)]
            (is (apply < revisions)))
          (finally (.unlock lock)))))))
