(ns quorate.queues.control-test
  "Ordering keys, successors, postponing, backoff, pausing and concurrency limits, and how they combine."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited fresh listed next-job store]])
  (:import (java.time Instant)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(def ^:private hour 3600000)
(def ^:private far (Instant/parse "2100-01-01T00:00:00Z"))

(defn- poll [queue]
  (q/take!! queue {:timeout-ms 1}))

(defn- drain [queue]
  (into [] (comp (take-while some?) (map #(do (q/done!! %) @%))) (repeatedly #(poll queue))))

(defn- states [queue]
  (listed queue (juxt :value :state)))

;; ------------------------------------------------------------------------------------------------------ ordering

(deftest a-key-waits-for-its-first-job-however-that-is-requeued
  (let [queue (fresh {:retry-ms hour})
        [a b] (mapv #(q/put!! queue % {:key :k}) [:a :b])]
    (q/put!! queue :other {:key false})
    (q/put!! queue :plain {:key nil})
    (let [job (next-job queue)]
      (is (= [:other :plain] (drain queue)))
      (q/retry!! job))
    (is (= [[:a :delayed] [:b :blocked]] (states queue)))
    (q/reschedule!! queue a {:delay-ms 0})
    (q/release!! (next-job queue) {:at far})
    (is (nil? (poll queue)))
    (q/reschedule!! queue a {:delay-ms 0})
    (q/dead!! (next-job queue) "why")
    (let [job (next-job queue)]
      (is (= [b :b] [(:id job) @job]))
      (testing "a retried letter joins the back of its key"
        (is (= 1 (q/retry-dead!! queue)))
        (is (= [[:b :held] [:a :blocked]] (states queue)))))))

(deftest workers-run-each-key-in-order
  (let [queue (fresh {:retry-ms 1, :concurrency 3})
        seen  (atom {})]
    (run! awaited (vec (for [n (range 20), k (range 4)] (q/put! queue [k n] {:key k}))))
    (with-open [_ (q/work! queue (fn [job]
                                   (let [[k n] @job]
                                     (if (and (zero? (mod n 5)) (= 1 (:attempt job)))
                                       (q/retry!! job)
                                       (swap! seen update k (fnil conj []) n))))
                           {:threads 4})]
      (is (eventually #(zero? (:count @queue)))))
    (is (= (zipmap (range 4) (repeat (range 20))) @seen))
    (is (= [80 16] ((juxt :completed :failed) (q/stats queue))))))

(deftest a-blocked-job-keeps-its-delay-and-can-be-managed
  (let [queue     (fresh)
        [a b c _] (mapv #(q/put!! queue %1 (assoc %2 :key "k")) [:a :b :c :d] [nil {:at far} nil nil])]
    (is (= {:state :blocked, :at far} (select-keys (q/job queue b) [:state :at])))
    (is (= [true true] [(q/cancel!! queue c) (q/cancel!! queue a)]))
    (is (= [[:b :delayed] [:d :blocked]] (states queue)))
    (is (true? (q/reschedule!! queue b {:delay-ms 0})))
    (is (= [:b :d] (drain queue)))
    (dotimes [n 3] (q/put!! queue n {:key "k"}))
    (is (= [3 0] [(q/purge!! queue) (:count @queue)]))))

(deftest transactions-enqueue-keyed-jobs-and-successors
  (let [queue (fresh)]
    (d/dosync (store) (doseq [x [:a :b :c]] (q/put! queue x {:key :k})))
    (let [ids (listed queue :id)]
      (q/done!! (next-job queue))
      (is (= [nil :b :c] (map #(:value (q/job queue %)) ids))))
    (is (= [:b :c] (drain queue)))
    (q/put!! queue 1 {:id :x})
    (let [job  (next-job queue)
          show #(listed queue (juxt :value :state :attempts :successor?))]
      (d/dosync (store) (q/put! queue 2 {:id :x, :successor? true}))
      (d/dosync (store) (q/release! job {:at far}))
      (is (= [[1 :delayed 0 true]] (show)))
      (testing "a job that the transaction requeues is no longer held"
        (q/reschedule!! queue :x {:delay-ms 0})
        (let [job (next-job queue)]
          (d/dosync (store)
            (q/put! queue 3 {:id :x, :successor? true})
            (q/release! job)))
        (is (= [[3 :ready 0 nil]] (show)))))))

;; ---------------------------------------------------------------------------------------------------- successors

(deftest the-last-replacement-follows-a-held-job
  (doseq [finish! [q/done!! #(q/dead!! % "why")]]
    (let [queue (fresh)
          offer #(:status (q/offer!! queue % {:id :x, :successor? true}))]
      (is (= [:added :replaced] (mapv offer [1 2])))
      (let [job (next-job queue)]
        (is (= [:successor :successor] (mapv offer [3 4])))
        (is (nil? (poll queue)))
        (is (= [2 0 1 1] ((juxt :count :ready :held :successors) (q/stats queue))))
        (finish! job))
      (is (= [4] (drain queue))))))

(deftest a-successor-goes-with-a-job-that-is-cancelled-or-replaced
  (doseq [[end! left] [[(fn [queue _] (q/cancel!! queue :x)) []]
                       [(fn [queue job] (q/retry!! job) (q/put!! queue 3 {:id :x, :replace? true})) [3]]]]
    (let [queue (doto (fresh) (q/put!! 1 {:id :x}))
          job   (next-job queue)]
      (q/put!! queue 2 {:id :x, :successor? true})
      (end! queue job)
      (is (= [left 0] [(drain queue) (:count @queue)])))))

(deftest a-successor-keeps-its-turn-within-its-key
  (let [queue (doto (fresh) (q/put!! :a {:id :x, :key :k}))
        job   (next-job queue)]
    (q/put!! queue :b {:key :k})
    (q/put!! queue :c {:id :x, :key :k, :successor? true})
    (q/put!! queue :d {:key :k})
    (q/done!! job)
    (is (= [:b :c :d] (drain queue)))))

(deftest blocked-jobs-and-successors-count-towards-the-limit
  (doseq [opts [{:key :k} {:id :x, :successor? true}]]
    (let [queue (doto (fresh {:limit {:count 2}}) (q/put!! 1 {:id :x, :key :k}))
          job   (next-job queue)]
      (q/put!! queue 2 opts)
      (is (= :queues/full (error-of (d/dosync (store) (q/put! queue 3 {:key :other})))))
      (let [waiting (q/put! queue 3 {:key :k})]
        (q/done!! job)
        (is (int? (awaited waiting)))
        (is (= [2 3] (drain queue))))))
  (let [queue (doto (fresh {:limit {:count 1}}) (q/put!! 1 {:id :x}))
        job   (next-job queue)
        opts  {:id :x, :successor? true}]
    (is (= :queues/full (support/with-patient-commands #(error-of (q/put!! queue 2 (assoc opts :timeout-ms 20))))))
    (let [waiting (q/put! queue 2 opts)]
      (q/done!! job)
      (is (= [:x [2]] [(awaited waiting) (drain queue)])))))

;; ---------------------------------------------------------------------------------------- postponing and backoff

(deftest postponing-uses-no-attempt
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))]
    (dotimes [_ 3] (q/release!! (next-job queue) {:delay-ms 1}))
    (let [job (next-job queue)]
      (is (= :raft/invalid (error-of (q/release!! job {:delay-ms 1, :at far}))))
      (is (= [1 true] [(:attempt job) (q/release!! job {:delay-ms hour})])))
    (is (= [[:delayed 0]] (listed queue (juxt :state :attempts))))))

(deftest backoff-has-a-cap-and-jitter
  (testing "the cap may exceed the default of an hour"
    (let [queue (fresh {:retry-ms (* 10 hour), :retry-max-ms (* 12 hour), :retry-jitter 0})
          id    (q/put!! queue :job)]
      (dotimes [_ 3]
        (q/reschedule!! queue id {:delay-ms 0})
        (q/retry!! (next-job queue)))
      (is (< (* 11 hour) (:due-in-ms (q/job queue id)) (* 13 hour)))))
  (let [queue (fresh {:retry-ms hour, :retry-jitter 0.5})]
    (dotimes [n 30]
      (q/put!! queue n)
      (q/retry!! (next-job queue)))
    (is (< (* 0.4 hour) (apply min (listed queue :due-in-ms)) (* 0.8 hour)))))

;; ------------------------------------------------------------------------------------------------------- options

(deftest new-options-are-shown-only-while-they-are-set
  (let [opts  {:retry-max-ms 5000, :retry-jitter 0.29, :concurrency 2}
        queue (fresh opts)
        shown #(dissoc (q/options queue) :attempts :default-attempts? :retry-ms :dead)]
    (is (= opts (shown)))
    (is (identical? queue (q/queue (store) (:name queue) opts)))
    (q/pause!! queue)
    (is (= (q/options queue) (q/configure!! queue (q/options queue))))
    (q/configure!! queue {:replace-options? true})
    (q/queue (store) (:name queue) {:attempts 2, :replace-options? true})
    (is (= {:paused? true, :retry-jitter 0.2} (shown)))
    (q/configure!! queue {:paused? false})
    (is (= {:retry-jitter 0.2} (shown)))))

(deftest invalid-options-are-refused
  (let [queue (fresh {:retry-max-ms 2000})]
    (doseq [opts [{:concurrency 0} {:concurrency 1001} {:retry-jitter 1.5} {:retry-jitter ##NaN} {:retry-jitter "1"}
                  {:retry-max-ms 0} {:retry-max-ms 999} {:retry-ms 10, :retry-max-ms 9}]]
      (is (= [:raft/invalid :raft/invalid] [(error-of (fresh opts)) (error-of (q/configure!! queue opts))]) opts))
    (is (= (repeat 7 :raft/invalid)
           [(error-of (q/configure!! queue {:retry-ms 2001}))
            (error-of (q/put!! queue 1 {:successor? true}))
            (error-of (q/put!! queue 1 {:key (apply str (repeat 65500 "k"))}))
            (error-of (q/take!! []))
            (error-of (q/take!! [queue queue]))
            (error-of (q/take!! [queue] {:weights [1 2]}))
            (error-of (q/take!! [queue] {:weights [0]}))]))
    (doseq [f [q/pause! q/resume!]]
      (is (thrown? IllegalStateException (d/dosync (store) (f queue)))))))

(deftest a-recreated-queue-has-its-handles-concurrency
  (doseq [create! [#(q/put!! % 1)
                   #(d/dosync (store) (q/put! % 1))
                   #(q/put!! % 1 {:key :k})
                   #(doto % q/pause!! q/resume!! (q/put!! 1))]]
    (let [queue (doto (fresh {:concurrency 1}) q/delete!! create!)]
      (q/put!! (q/queue (store) (:name queue)) 2)
      (is (= [1 nil] [@(next-job queue) (poll queue)])))))

;; --------------------------------------------------------------------------------------- pausing and concurrency

(deftest a-pause-stops-only-deliveries
  (let [queue (doto (fresh) (q/put!! :a {:key :k}) (q/put!! :b {:key :k}))
        job   (next-job queue)]
    (is (= [true true] [(q/pause!! queue) (q/pause!! queue)]))
    (q/done!! job)
    (q/put!! queue :c {:delay-ms 1})
    (is (eventually #(= [2 true] ((juxt :ready :paused?) (q/stats queue)))))
    (is (nil? (poll queue)))
    (is (= [true true] [(q/resume!! queue) (q/resume!! queue)]))
    (is (= [:b :c] (drain queue)))))

(deftest only-pausing-creates-a-queue-and-deleting-ends-the-pause
  (let [queue (doto (fresh) q/resume!!)]
    (is (false? (q/exists? queue)))
    (is (nil? (poll (doto queue q/pause!! (q/put!! 1)))))
    (is (= [2] (drain (doto queue q/delete!! (q/put!! 2)))))))

(deftest a-lowered-limit-lets-held-jobs-finish
  (let [queue (fresh {:concurrency 2})
        _     (dotimes [n 3] (q/put!! queue n))
        [a b] [(next-job queue) (next-job queue)]]
    (is (nil? (poll queue)))
    (q/configure!! queue {:concurrency 1})
    (q/done!! a)
    (is (nil? (poll queue)))
    (q/retry!! b {:delay-ms hour})
    (is (= [2] (drain queue)))))
