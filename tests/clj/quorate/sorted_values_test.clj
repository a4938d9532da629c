(ns quorate.sorted-values-test
  "A sorted collection keeps its order, or is refused. One with a comparator used to come back equal, but unsorted."
  (:require [clojure.data.priority-map :refer [priority-map]]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :refer [failure]]
            [quorate.connect.support :as support]
            [quorate.impl.codec :as codec]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)
           (java.util Collections Comparator Map Set TreeMap TreeSet)
           (java.util.concurrent ConcurrentSkipListMap)))

(set! *warn-on-reflection* true)

(def ^:private numbers (zipmap (range 100) (range)))

(deftest the-natural-order-comes-back
  (doseq [coll [(into (sorted-map) numbers) (TreeMap. ^Map numbers) (ConcurrentSkipListMap. ^Map numbers)
                (Collections/unmodifiableSortedMap (TreeMap. ^Map numbers)) (TreeSet. ^Set (set (keys numbers)))
                (doto (TreeSet. (Comparator/naturalOrder)) (.addAll (keys numbers)))]
          :let [back (codec/decode (codec/encode coll))]]
    (is (sorted? back))
    (is (= (range 100) (if (map? back) (keys back) (seq back))))))

(deftest any-other-order-is-refused-with-its-path
  (doseq [coll [(sorted-set-by > 1 2) (sorted-map-by > 1 2) (priority-map :a 2 :b 1)
                (TreeMap. String/CASE_INSENSITIVE_ORDER) (.descendingSet (TreeSet. [1 2]))]
          :let [{:keys [error path message]} (failure (codec/encode {:scores [coll]}))]]
    (is (= [:raft/unreadable [:scores 0]] [error path]))
    (is (re-find #"comparator.*:writers" (str message)))))

(deftest the-result-of-an-entry-is-not-refused-for-its-order
  (with-open [cluster           (qt/cluster 1 (assoc support/config
                                                     :reducer (fn [_ entry _] [nil (into (sorted-set-by >) entry)])
                                                     :query (fn [_ _ _] (sorted-set-by > 1 2))))
              ^Closeable client (qt/client cluster)]
    (is (= #{1 2} (raft/submit!! client [1 2])))
    (is (= :raft/no-result (:error (failure (raft/query!! client nil)))))
    (is (= :raft/unreadable (:error (failure (raft/submit!! client (sorted-set-by > 1 2))))))))
