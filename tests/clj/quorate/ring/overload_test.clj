(ns quorate.ring.overload-test
  "Probes do not wait behind other work, and whoever holds the most of a server's memory makes way."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.threads.backpressure :as backpressure]
            [quorate.impl.threads.runner :as runner]
            [quorate.kv :as kv]
            [quorate.ring.api :as api]
            [quorate.ring.api.history :as history]
            [quorate.ring.http.server :as server]
            [quorate.ring.http.uploads :as uploads]
            [quorate.ring.monitoring.trends :as trends]
            [quorate.ring.raw :as raw])
  (:import (java.io Closeable)
           (java.util.concurrent CountDownLatch Semaphore TimeUnit)
           (quorate.impl Runner)))

(set! *warn-on-reflection* true)

(defn- probes-pass? [http]
  (every? (fn [path] (eventually #(= 200 (deref (future (api/status http (str "GET " path))) 10000 nil))))
          ["/_ready" "/_health" "/_node" "/_alive"]))

(deftest probes-pass-while-all-threads-for-requests-are-busy
  (api/with-server [_ http]
    (let [gate (promise)
          busy (CountDownLatch. 16)]
      (with-redefs [trends/columns (fn [_] (.countDown busy) @gate {})]
        (let [requests (mapv (fn [_] (future (raw/ask http "GET /_trends"))) (range 20))]
          (try (is (.await busy 60 TimeUnit/SECONDS))
               (is (probes-pass? http))
               (finally (deliver gate true)))
          (is (= #{200} (set (map (comp raw/status deref) requests)))))))))

(deftest probes-pass-while-the-applications-callbacks-are-blocked
  (api/with-server [store http {:replicas 1, :raw-split-at ["m"]}]
    (let [gate (promise)]
      (try (dotimes [_ (* 2 Runner/HELD_UP_MAX)]
             (runner/offer! (:callbacks (:quorate.raft/runtime store)) #(deref gate)))
           (is (probes-pass? http))
           (finally (deliver gate true))))))

(defn- text [n] (.repeat "x" (int n)))

(deftest a-large-unfinished-upload-makes-way-for-a-small-one-only
  (let [budget (uploads/budget 1000000)]
    (with-redefs [uploads/budget (constantly budget)]
      (api/with-server [_ http]
        (with-open [large (raw/connect http)]
          (raw/send! large (str (raw/head "PUT /large" "Content-Length: 1000000") (text 990000)))
          (is (eventually #(= 10000 (.availablePermits ^Semaphore (:room budget)))))
          (is (= 503 (api/status http "PUT /similar" :body (text 500000))))
          (is (= 201 (api/status http "PUT /small" :body (text 50000))))
          (is (= 503 (raw/status (raw/receive large 12)))))
        (is (eventually #(= 1000000 (.availablePermits ^Semaphore (:room budget)))))
        (is (empty? (:reading budget)))))))

(deftest large-responses-stay-out-of-the-heap-while-callbacks-lag
  (api/with-server [store http]
    (is (= 201 (api/status http "PUT /large" :body (text 1100000))))
    (let [callbacks (:callbacks (:quorate.raft/runtime store))
          gate      (promise)
          blocked   (CountDownLatch. (inc Runner/HELD_UP_MAX))
          copied    (atom 0)
          add!      backpressure/add!]
      (with-redefs [backpressure/backlog-bytes 2000000
                    backpressure/wait-ms       60000
                    backpressure/add!          (fn [window ^long n]
                                                 (when (< 1000000 n) (swap! copied inc))
                                                 (add! window n))]
        (let [reads (try (dotimes [_ (.getCount blocked)]
                           (runner/offer! callbacks #(do (.countDown blocked) (Runner/aboutToWait) @gate)))
                         (is (.await blocked 60 TimeUnit/SECONDS))
                         (let [reads (mapv (fn [_] (kv/raw-get store (.getBytes "large") {})) (range 10))]
                           (is (eventually #(<= 2 (long @copied))))
                           (Thread/sleep 300)
                           (is (= 2 @copied))
                           reads)
                         (finally (deliver gate true)))]
          (is (= (repeat 10 1100000) (map (comp count :value deref) reads))))))))

(deftest pages-of-the-history-take-turns
  (let [turns (Semaphore. 0)]
    (with-redefs [history/turns turns]
      (api/with-server [_ http]
        ;; The second request shows that a failure gives its turn back.
        (let [pages (mapv (fn [_] (future (api/status http "GET /_history?at=999999"))) (range 2))]
          (try (is (eventually #(= 2 (.getQueueLength turns))))
               (finally (.release turns)))
          (is (= [400 400] (mapv deref pages))))))))

(deftest the-slowest-reader-is-cut-off-when-responses-fill-their-budget
  (with-redefs [server/response-budget-bytes 20000000]
    (api/with-server [_ http]
      (is (= 201 (api/status http "PUT /large" :body (text 8000000))))
      (let [begin   (fn [_] (doto (raw/connect http) (raw/send! (raw/head "GET /large")) (raw/receive 1)))
            ;; Finished responses do not count.
            _       (dotimes [_ 3] (raw/ask http "GET /large"))
            readers (mapv begin (range 3))]
        (try (is (= [false true true] (mapv #(= 8000000 (count (raw/body (raw/receive %)))) readers)))
             (finally (run! #(.close ^Closeable %) readers)))))))
