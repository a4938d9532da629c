(ns quorate.futures-test
  "A dependent stage may block, even on a similar future, without delaying others."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q])
  (:import (java.util.concurrent CompletableFuture CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)

(defn- with-store [f]
  (clusters/with-nodes ["s"] kv/open kv/close (fn [stores] (f (stores "s")))))

(defn- after
  "A promise of `(f)`, which is called when `future` completes."
  [^CompletableFuture future f]
  (let [out (promise)]
    (.thenRun future (fn [] (deliver out (f))))
    out))

(defn- meet?
  "True if the dependent stages of `futures` run concurrently once `(go!)` completes them."
  [futures go!]
  (let [all (CountDownLatch. (count futures))
        met (mapv #(after % (fn [] (.countDown all) (.await all 10 TimeUnit/SECONDS))) futures)]
    (go!)
    (every? #(deref % 20000 false) met)))

(deftest what-depends-on-a-send-may-wait-for-another
  (with-store
    (fn [store]
      (let [number (d/atom store :number 0)
            go     (promise)
            result (after (d/send number (fn [n] @go (inc (long n))))
                          #(deref (d/send number inc) 10000 :held-up))]
        (deliver go true)
        (is (= 2 (deref result 20000 :never)))))))

(deftest what-depends-on-changes-during-a-load-runs-side-by-side
  (with-store
    (fn [store]
      (let [number     (d/atom store :number 0)
            [p source] (ref/inside number)
            _          (locking p (cache/begin-loading! p source))
            added      [(d/add! number 1) (d/add! number 1)]]
        (is (eventually #(= 2 (:value (kv/get!! store :number)))))
        (is (meet? added #(future (#'subscription/load! p source 10000 false))))))))

(deftest takers-whose-jobs-come-together-work-side-by-side
  (with-store
    (fn [store]
      (let [mail (q/queue store :mail)]
        (is (meet? (vec (repeatedly 3 #(q/take! mail)))
                   #(d/dosync store (dotimes [n 3] (q/put! mail n)))))))))

(deftest a-job-goes-back-after-its-time-while-what-depends-on-its-take-still-runs
  (with-store
    (fn [store]
      (let [mail  (q/queue store :mail)
            again (after (q/take! mail {:within-ms 50})
                         #(:attempt (q/take!! mail {:timeout-ms 10000})))]
        (q/put!! mail "one")
        (is (= 2 (deref again 20000 :never)))))))

(deftest a-lost-lock-is-told-while-what-depends-on-its-grant-still-runs
  (with-store
    (fn [store]
      (let [before (l/acquire!! store :lock)
            lost   (promise)
            told   (after (l/acquire! store :lock {:timeout-ms 20000, :on-lost (fn [_] (deliver lost true))})
                          (fn []
                            (kv/delete-range! store [:quorate.locks/line])
                            (deref lost 15000 false)))]
        (l/release! before)
        (is (true? (deref told 20000 :never)))))))
