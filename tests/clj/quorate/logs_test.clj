(ns quorate.logs-test
  "Logs of quorate.queues with the real engine."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.support :as support]
            [quorate.raft :as raft]
            [quorate.shared-stores :as stores])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(use-fixtures :once (stores/fixture ["s"]) (stores/fixture ["a" "b" "c"]))

(defn- with-store [f]
  (stores/with-shared ["s"] f))

(defmacro ^:private failure-of [& body]
  `(try ~@body nil (catch ExceptionInfo e# (ex-data e#))))

(defn- read!
  "The next `n` entries."
  [reader n]
  (into [] (take n) reader))

(defn- behind [log reader]
  (get-in @log [:readers reader :behind]))

(deftest each-reader-sees-every-entry-in-order
  (stores/with-shared ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b on-c] (map #(q/log % :events) [a b c])
            expected (range 3000)
            reading  (doall (for [[log reader] [[on-a :one] [on-b :two] [on-c "three"]]
                                  ;; Before the appends, or the other readers could have entries trimmed.
                                  :let [opened (q/reader log reader)]]
                              (future (with-open [r opened]
                                        (read! r (count expected))))))]
        (let [offsets (mapv deref (doall (map #(q/append! on-b %) expected)))]
          (is (apply <= offsets)))
        (doseq [seen reading]
          (is (= expected (deref seen 60000 :late))))
        (is (eventually #(= {:one 0, :two 0, "three" 0} (update-vals (:readers @on-a) :behind))))
        (testing "what all have seen is removed"
          (is (eventually #(zero? (long (:count @on-c))))))))))

(deftest a-reader-goes-on-in-another-process
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b] (map #(q/log % :events) [a b])
            first-one (q/reader on-a :billing)]
        (run! #(q/append!! on-a %) (range 10))
        (is (= [0 1 2] (read! first-one 3)))
        (let [next-one (future (with-open [r (q/reader on-b :billing)] (read! r 4)))]
          (testing "not before the first one ends"
            (is (= :waits (deref next-one 300 :waits))))
          (is (eventually #(= 7 (behind on-a :billing))))
          (kv/close a)
          (is (= [3 4 5 6] (deref next-one 60000 :late))))
        (with-open [r (q/reader (q/log c :events) :billing)]
          (is (= [7 8 9] (read! r 3))))))))

(deftest a-reader-that-missed-something-is-told-once-with-from-and-to
  (stores/with-shared ["a" "b" "c"]
    (fn [a b _]
      (let [log     (q/log a :missed {:keep {:count 3}})
            reader  (q/reader log :slow)
            offsets (mapv #(q/append!! log %) (range 10))]
        (is (eventually #(= 3 (:count @log))))
        (let [{:keys [error from to]} (failure-of (read! reader 1))]
          (is (= [:queues/trimmed (nth offsets 7)] [error to]))
          (is (<= (long from) (long (first offsets)))))
        (.close reader)
        (testing "in another process, too"
          (with-open [r (q/reader (q/log b :missed {:keep {:count 3}}) :slow)]
            (is (= [7 8 9] (read! r 3)))
            (testing "and between two entries"
              (let [later (mapv #(q/append!! log %) (range 10 20))]
                (is (eventually #(= 3 (:count @log))))
                (is (= [:queues/trimmed (inc (long (last offsets))) (nth later 7)]
                       ((juxt :error :from :to) (failure-of (read! r 1)))))
                (is (= [17 18 19] (read! r 3)))))))
        (testing "and one that begins with an offset that is gone"
          (is (= :queues/trimmed (:error (failure-of (read! (q/reader log :late {:from (first offsets)}) 1))))))))))

(deftest a-new-reader-begins-where-it-wants
  (with-store
    (fn [store]
      (let [log     (q/log store :offsets {:keep {:count 100}})
            offsets (mapv #(q/append!! log %) (range 5))
            now     (q/reader log :now {:from :now})]
        (q/append!! log 5)
        (is (= [5] (read! now 1)))
        (is (= [3 4 5] (read! (q/reader log :offset {:from (nth offsets 3)}) 3)))
        (is (= [0 1 2 3 4 5] (read! (q/reader log :start) 6)))
        (doseq [from [-1 :end 1.5]]
          (is (= :raft/invalid (:error (failure-of (q/reader log :wrong {:from from}))))))
        (testing "later its place counts, not :from"
          (is (eventually #(= 0 (behind log :now))))
          (.close now)
          (q/append!! log 6)
          (is (= [6] (read! (q/reader log :now {:from :start}) 1))))))))

(deftest what-a-program-did-not-finish-comes-again
  (with-store
    (fn [store]
      (let [log (q/log store :unfinished)
            _   (run! #(q/append!! log %) (range 4))
            r   (q/reader log :r)]
        (is (= :boom
               (:error (failure-of (reduce (fn [_ x] (when (= 2 x) (throw (ex-info "" {:error :boom})))) nil r)))))
        (.close r)
        (is (= [2 3] (read! (q/reader log :r) 2)))))))

(deftest seen-is-confirmed-by-the-cluster-also-when-it-is-repeated
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [log (q/log a :events {:timeout-ms 4000})]
        (q/append!! log :one)
        (with-open [r (q/reader log :r)]
          (is (= :one (first r)))
          (run! kv/close [b c])
          (is (some? (failure-of @(q/seen! r))))
          (is (some? (failure-of @(q/seen! r)))))))))

(deftest a-reader-that-is-closed-hands-out-nothing-more
  (with-store
    (fn [store]
      (let [log (q/log store :closed)]
        (run! #(q/append!! log %) (range 20))
        (let [r (q/reader log :r)]
          (is (= [0 1 2] (into [] (map #(do (when (= 2 %) (.close r)) %)) r))))))))

(deftest effects-and-seen-are-one-write
  (stores/with-shared ["a" "b" "c"]
    (fn [a b _]
      (let [log (q/log a :effects)
            sum (d/atom a [:quorate/everywhere :sum] 0)]
        (run! #(q/append!! log %) (range 20))
        (with-open [r (q/reader log :sums)]
          (reduce (fn [_ x]
                    (d/dosync a
                      (swap! sum + x)
                      (q/seen! r))
                    (when (= x 9) (reduced nil)))
                  nil r)
          (is (= 10 (behind log :sums)) "already before the reader closes"))
        (with-open [r (q/reader (q/log b :effects) :sums)]
          (let [sum (d/atom b [:quorate/everywhere :sum])]
            (reduce (fn [_ x]
                      (d/dosync b (swap! sum + x) (q/seen! r))
                      (when (= x 19) (reduced nil)))
                    nil r)
            (is (= (reduce + (range 20)) @sum))))
        (testing "appends take part, too"
          (d/dosync a (q/append! log :x) (q/append! log :y) (reset! sum 0))
          (is (= [:x :y] (into [] (comp (drop-while number?) (take 2)) (q/reader log :late)))))))))

(defn- with-patient-store [f]
  (support/with-patient-commands #(with-store f)))

(deftest a-full-log-waits-for-its-slowest-reader
  (with-patient-store
    (fn [store]
      (let [log   (q/log store :full {:limit {:count 5, :heft 1000}, :heft :weight})
            fast  (q/reader log :fast)
            slow  (q/reader log :slow)
            entry (fn [weight] {:weight weight})]
        (run! #(q/append!! log (entry %)) [1 1 1 1 1])
        (read! fast 5)
        (is (eventually #(= 0 (behind log :fast))))
        (is (= {:error :queues/full, :slowest :slow, :behind 5}
               (select-keys (failure-of (q/append!! log (entry 1) {:timeout-ms 300})) [:error :slowest :behind])))
        (let [waiting (q/append! log (entry 1000) {:timeout-ms 60000})]
          (read! slow 1)
          (is (pos-int? (deref waiting 20000 nil))))
        (testing "also by weight"
          (read! slow 3)
          (is (eventually #(= 2 (behind log :slow))))
          (is (= :queues/full (:error (failure-of (q/append!! log (entry 1) {:timeout-ms 300}))))))
        (testing "until it is forgotten"
          (read! fast 1)
          (let [waiting (q/append! log (entry 1) {:timeout-ms 60000})]
            (is (true? @(q/forget! log :slow)))
            (is (pos-int? (deref waiting 20000 nil)))
            (is (false? @(q/forget! log :slow)))))))))

(deftest a-log-without-readers-keeps-what-there-is-up-to-its-limit
  (with-patient-store
    (fn [store]
      (let [log (q/log store :unread {:limit {:count 3}})]
        (run! #(q/append!! log %) [1 2 3])
        (is (= :queues/full (:error (failure-of (q/append!! log 4 {:timeout-ms 300})))))
        (is (eventually #(str/includes? (raft/metrics store) "\nquorate_log_used_ratio{log=\":unread\"} 1.0\n"))
            "the metrics warn")
        (is (= [1 2 3] (read! (q/reader log :late) 3)))
        (is (pos-int? (q/append!! log 4 {:timeout-ms 20000})))))))

(deftest entries-go-when-they-are-old-enough
  (with-store
    (fn [store]
      (let [log   (q/log store :aged {:keep {:ms 1000}})
            began (System/nanoTime)]
        (run! #(q/append!! log %) (range 5))
        (is (eventually #(zero? (long (:count @log)))))
        (is (< 990e6 (- (System/nanoTime) began)) "not early")))))

(deftest a-reader-whose-place-was-forgotten-is-told
  (with-store
    (fn [store]
      (let [log (q/log store :forgotten)
            r   (q/reader log :r)]
        (run! #(q/append!! log %) (range 3))
        (is (= [0] (read! r 1)))
        (is (true? @(q/forget! log :r)))
        (is (= :queues/lost (eventually #(:error (failure-of (read! r 1))))))))))

(deftest wrong-calls-are-refused-with-the-reason
  (with-store
    (fn [store]
      (let [log (q/log store :events)]
        (is (= :raft/invalid
               (:error (failure-of (q/log store :other {:keep 5})))
               (:error (failure-of (q/log store :other {:limit {:heft 5}})))
               (:error (failure-of (q/append! log 1 {:id 5})))))
        (is (= :raft/invalid (:error (failure-of (q/append! (q/log store :weighed {:heft (constantly -1)}) 1)))))
        (is (re-find #"Log :events" (pr-str log)))))))
