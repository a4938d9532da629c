(ns quorate.ring.trend-samples-test
  "The samples behind the console's plots."
  (:require [clojure.test :refer [deftest is]]
            [quorate.ring.monitoring.trends :as trends]))

(set! *warn-on-reflection* true)

(deftest samples-are-true-to-what-happened
  (let [before {:at 0, :reads 0, :writes 0, :index 0, :read-nanos 0, :write-nanos 0, :syncs 0, :sync-us 0}
        now    (assoc before :at 2001000000)]
    (is (= 0.5 (:writes (#'trends/sample before (assoc now :writes 1)))) "a single write is not rounded away")
    (is (zero? (double (:applied (#'trends/sample (assoc before :index nil) (assoc now :index 1000000)))))
        "old writes are no burst at the start")
    (is (= 5.0 (:applied (#'trends/sample (assoc before :revisions [1 2 nil]) (assoc now :revisions [5 8 1000]))))
        "partitions count while they have a leader")
    (is (= 80.0 (:sync-ms (#'trends/sample (assoc before :syncs 10000000, :sync-us (* 500 10000000))
                                           (assoc now :syncs 10000010, :sync-us (* 500 10000010)
                                                  :last-sync-us 80000))))
        "a disk that turns slow shows, although the mean since the start stays")))
