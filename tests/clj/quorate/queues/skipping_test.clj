(ns quorate.queues.skipping-test
  "Workers that cannot decode some jobs, as in a rolling deploy."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [clojure.tools.logging :as log]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.workers.registry :as registry]
            [quorate.impl.queues.workers.skipping :as skipping]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [errors-of fresh listed]]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(def ^:private patient {:undecodable-ms 3600000})

(defn- old-process ^Closeable []
  (qt/client qt/*cluster* {:readers  {'app/order (fn [_] (throw (Exception. "Unknown version.")))}
                           :error-fn #(swap! support/reports conj %)}))

(defn- put-orders! [queue n]
  (run! deref (mapv #(q/put! queue (tagged-literal 'app/order %)) (range n))))

(defn- reject [job]
  (job/decode job (fn [_] (throw (IllegalArgumentException. "Unknown field.")))))

(deftest an-old-process-does-its-own-jobs-and-leaves-the-others
  (let [queue (fresh {:attempts 1}), old-jobs (atom []), new-jobs (atom []), lines (atom 0), log* log/log*]
    (put-orders! queue 40)
    (q/put!! queue :plain)
    (with-redefs [log/log* (fn [logger level thrown message]
                             (if (re-find #"Error in :work" (str message))
                               (swap! lines inc)
                               (log* logger level thrown message)))]
      (with-open [old (old-process)
                  _   (q/work! (q/queue old (:name queue)) #(swap! old-jobs conj @%) (assoc patient :threads 2))]
        (is (eventually #(= [:plain] @old-jobs)))
        (is (eventually #(<= 40 (count (errors-of queue)))))
        (q/put!! queue :later)
        (is (eventually #(= [:plain :later] @old-jobs)))
        (with-open [_ (q/work! queue #(swap! new-jobs conj [(:form @%) (:attempt %)]))]
          (is (eventually #(= 40 (count @new-jobs)))))))
    (is (= (map vector (range 40) (repeat 1)) (sort @new-jobs)))
    (is (zero? (:dead @queue)))
    (is (< 0 @lines 20))))

(deftest a-job-that-a-codec-rejects-is-skipped-for-a-bounded-time
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))]
    (with-open [_ (q/work! queue reject {:undecodable-ms 300})]
      (is (eventually #(= 1 (:dead @queue))))
      (is (eventually #(< 1 (count (errors-of queue))))))
    (is (= [[1 "java.lang.IllegalArgumentException: Unknown field."]]
           (listed (q/dead-letters queue) (comp (juxt :attempts :reason) :value))))))

(defn- fails-at-once? [f opts]
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job)), calls (atom 0)]
    (with-open [_ (q/work! queue #(do (swap! calls inc) (f %)) opts)]
      (and (eventually #(= 1 (:dead @queue))) (= 1 @calls)))))

(deftest other-failures-use-an-attempt
  (is (fails-at-once? reject {:undecodable-ms 0}))
  (with-open [other (support/next-job (doto (fresh) (q/put!! :other)))]
    (is (fails-at-once? (fn [job] @job (reject other)) patient))))

(deftest by-default-a-job-is-skipped-only-if-the-queue-has-other-workers
  (is (fails-at-once? reject nil))
  (let [queue (fresh {:attempts 1}), busy (promise), proceed (promise), done (promise)]
    (q/put!! queue :slow)
    (with-open [_ (q/work! queue #(if (= :slow @%) (do (deliver busy true) @proceed) (deliver done (:attempt %))))]
      @busy
      (with-open [_ (q/work! queue reject)]
        (is (eventually #(= [2] (map :threads (:processes (registry/processes (:inside queue)))))))
        (q/put!! queue :new)
        (is (eventually #(seq (errors-of queue))))
        (deliver proceed true)
        (is (= 1 (deref done 60000 nil)))))))

(deftest a-tag-without-a-reader-is-skipped-only-on-request
  (let [queue  (fresh {:attempts 1})
        handle #(when (tagged-literal? (:order @%)) (throw (ClassCastException.)))]
    (q/put!! queue {:order (tagged-literal 'app/order 1)})
    (with-open [_ (q/work! queue handle (assoc patient :skip-unknown-tags? true))]
      (is (eventually #(< 1 (count (errors-of queue))))))
    (is (zero? (:dead @queue)))
    (with-open [_ (q/work! queue handle patient)]
      (is (eventually #(= 1 (:dead @queue))))))
  (is (fails-at-once? #(throw (Exception. (str @%))) (assoc patient :skip-unknown-tags? true))))

(deftest a-pool-yields-the-head-and-sweeps-only-if-nobody-takes-it
  (let [queue  (doto (fresh) (q/put!! :job))
        place  (:place (:inside (doto (support/next-job queue) q/release!!)))
        state  (atom nil)
        clock  (atom 0)
        poll?  (fn [ms] (reset! clock ms) @(skipping/may-poll! state (:inside queue)))]
    (with-redefs [skipping/now-ms (fn ^long [] (long @clock))]
      (is (poll? 0))
      (is (= 250 (skipping/skip! state place)))
      (is (= [false false true true] (mapv poll? [1000 1500 1600 1700])))
      (is (= 400 (skipping/skip! state place)) "Until the sweep ends.")
      (is (= [false true] (mapv poll? [40400 41000])))
      (is (= 10000 (skipping/skip! state place)) "A quarter of the time for which it has been untaken.")
      (reset! clock 50900)
      (skipping/skip! state place)
      (is (= [false true] (mapv poll? [51000 51600])))
      (is (= 20000 (skipping/skip! state place)) "Twice a sweep that did not get through.")
      (is (not (poll? 72000)))
      (q/done!! (support/next-job queue))
      (q/put!! queue :another)
      (is (poll? 72001))
      (reset! clock 200000)
      (is (not (skipping/active? state))))))

(deftest a-pool-leaves-a-returning-job-alone-during-the-head-start
  (let [queue (doto (fresh) (q/put!! :job)), calls (atom 0)]
    (with-redefs [skipping/now-ms (fn ^long [] 0)]
      (with-open [_ (q/work! queue #(do (swap! calls inc) (reject %)) patient)]
        (is (eventually #(and (pos? @calls) (= [:ready] (listed queue :state)))))
        (Thread/sleep 600)
        (is (= 1 @calls (:attempt (support/next-job queue))))))))

(deftest a-reason-is-true-of-a-job-and-of-its-dead-letter
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))]
    (.close (support/next-job queue))
    (is (eventually #(= 1 (:dead @queue))))
    (let [[reason] (listed (q/dead-letters queue) (comp :reason :value))]
      (is (= "The job was closed unfinished on its last attempt." reason))
      (is (= "The job was closed unfinished." (job/last-error reason))))))
