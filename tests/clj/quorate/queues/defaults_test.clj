(ns quorate.queues.defaults-test
  "What a store and its queues do with no option set. The engine's tests have the details, and the earlier rules."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.logged :as logged]
            [quorate.queues.support :as support :refer [fresh listed next-job store]]))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)
(use-fixtures :each logged/fixture)

(defn- fail! [queue times]
  (dotimes [_ times]
    (q/retry!! (next-job queue) {:delay-ms 0})))

(deftest the-options-show-the-attempts-that-a-job-gets
  (let [queue (doto (fresh) (q/put!! :job))]
    (is (= [25 true] ((juxt :attempts :default-attempts?) (q/options queue))))
    (dotimes [_ 25]
      (some-> (q/take!! queue {:timeout-ms 1000}) (q/retry!! {:delay-ms 0})))
    (is (= [25] (map :attempts (listed (q/dead-letters queue)))))))

;; After five attempts, the first job became a dead letter and the second overtook it.
(deftest a-failing-job-stays-first-of-its-key
  (let [queue (fresh)]
    (run! #(q/put!! queue % {:id %, :key "ada"}) [:old :new])
    (testing "also after the options were read and sent back"
      (q/configure!! queue (assoc (q/options queue) :retry-ms 3600000))
      (fail! queue 8)
      (is (= [[:old 8] [:new 0]] (listed queue (juxt :value :attempts)))))
    (fail! queue 20)
    (with-open [_ (q/work! queue (fn [_] (throw (Exception. "Connection refused."))))]
      (is (logged/line #"\(attempt 29\), which will be retried, while later jobs with its key wait")))
    (testing "unless the queue sets its attempts"
      (is (= [25 nil] ((juxt :attempts :default-attempts?) (q/configure!! queue {:attempts 25}))))
      (q/reschedule!! queue :old {:delay-ms 0})
      (is (= :new @(next-job queue))))))

;; Java and HTTP read a counter as digits, and could neither put those back nor compare with them.
(deftest a-counter-and-its-digits-are-alike
  (let [digits #(.getBytes ^String % "UTF-8")]
    (kv/put!! (store) :visits (digits "0"))
    (is (= 5 (:value (kv/add!! (store) :visits 5))))
    (is (:succeeded? (kv/txn!! (store) {:if [[:value :visits (digits "5")]], :then [[:add :visits 1]]})))))
