(ns quorate.queues-test
  "Queues of quorate.queues with the real engine."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.queues :as q]
            [quorate.queues.support :as support]
            [quorate.shared-stores :as stores])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)
           (java.util.concurrent CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)

(defn- closing ^Closeable [x] x)

(use-fixtures :once (stores/fixture ["s"]) (stores/fixture ["a" "b" "c"]))

(defn- with-store [f]
  (stores/with-shared ["s"] f))

(defn- now!! [queue]
  (q/take!! queue {:timeout-ms 50}))

(deftest jobs-come-in-their-order-each-to-one-taker
  (stores/with-shared ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b on-c] (map #(q/queue % :mail) [a b c])
            ids   (mapv #(q/put!! on-a {:n %}) (range 30))
            taken (mapcat (fn [queue] (doall (repeatedly 10 #(q/take!! queue)))) [on-b on-c on-a])]
        (is (apply < ids))
        (is (= (map (fn [n] {:n n}) (range 30)) (map deref taken)))
        (is (= ids (map :id taken)))
        (is (every? #(= 1 (:attempt %)) taken))
        (is (nil? (now!! on-a)))
        (is (= {:count 30, :held 30, :dead 0, :oldest nil} (select-keys @on-a [:count :held :dead :oldest])))
        (run! q/done!! taken)
        (is (= {:count 0, :bytes 0, :held 0} (select-keys @on-a [:count :bytes :held])))))))

(deftest a-job-that-is-closed-before-its-end-is-retried
  (with-store
    (fn [store]
      (let [queue (q/queue store :closed {:retry-ms 1})]
        (q/put!! queue :a)
        (with-open [job (closing (q/take!! queue))]
          (is (= :a @job)))
        (let [job (q/take!! queue)]
          (is (= [:a 2] [@job (:attempt job)]))
          (with-open [_ (closing job)]
            (q/done!! job))
          (is (= :queues/lost (error-of (q/done!! job)))))))))

(deftest a-consumer-s-process-is-closed-and-its-jobs-are-back
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b on-c] (map #(q/queue % :mail) [a b c])]
        (run! #(q/put!! on-a %) (range 5))
        (is (= [0 1 2] (map deref (doall (repeatedly 3 #(q/take!! on-b))))))
        (let [waiting (q/take! on-c)]
          (is (= 3 @@waiting)))
        (kv/close b)
        (is (= [0 1 2 4] (sort (map deref (repeatedly 4 #(q/take!! on-a))))))))))

(deftest who-waits-gets-a-job-as-soon-as-there-is-one
  (stores/with-shared ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b on-c] (map #(q/queue % :awaited) [a b c])
            waiting (doall (for [_ (range 8), queue [on-b on-c]] (q/take! queue)))]
        (is (nil? (q/take!! on-b {:timeout-ms 20})))
        (dotimes [n 16]
          (q/put!! on-a n))
        (is (= (set (range 16)) (set (map #(some-> (deref % 20000 nil) deref) waiting))))
        (is (nil? (now!! on-a)))))))

(deftest the-shortest-timeout-finds-a-job-that-is-ready
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [[on-a on-b] (map #(q/queue % :mail {:timeout-ms 60000}) [a b])
            poll        #(some-> (q/take!! on-b {:timeout-ms 1}) deref)]
        (dotimes [n 30]
          (future-cancel (q/take! on-b))
          (is (nil? (poll)))
          (q/put!! on-a n)
          (is (= n (poll))))
        (testing "and does not call a queue empty that it cannot ask"
          (let [hasty (q/queue a :mail {:timeout-ms 2000})]
            (q/put!! on-a :there)
            (run! kv/close [b c])
            (is (= :raft/command-timeout (error-of (q/take!! hasty {:timeout-ms 1}))))))))))

(deftest a-job-can-wait-for-its-time
  (with-store
    (fn [store]
      (let [queue (q/queue store :delayed)]
        (q/put!! queue :much-later {:delay-ms 3600000})
        (q/put!! queue :soon)
        (let [soon (q/take!! queue)]
          (is (= :soon @soon))
          (is (nil? (now!! queue)))
          (let [began (System/nanoTime)]
            (q/put!! queue :late {:delay-ms 500})
            (is (= :late @(q/take!! queue {:timeout-ms 20000})))
            (is (< 490e6 (- (System/nanoTime) began)) "not early"))
          (testing "also for another attempt"
            (q/retry! soon {:delay-ms 300})
            (is (= 2 (:attempt (q/take!! queue {:timeout-ms 20000}))))))))))

(deftest the-same-id-is-not-taken-twice-while-it-is-there
  (with-store
    (fn [store]
      (let [queue (q/queue store :ids)
            put!  #(q/put!! queue % {:id "once"})]
        (is (= ["once" "once"] [(put! 1) (put! 2)]))
        (is (= 1 (:count @queue)))
        (let [job (q/take!! queue)]
          (is (= ["once" 1] [(:id job) @job]))
          (put! 3)
          (is (= 1 (:count @queue)))
          (q/done!! job))
        (put! 4)
        (d/dosync store (q/put! queue 5 {:id "once"}) (q/put! queue 6 {:id "other"}))
        (is (= [4 6] (map deref (repeatedly 2 #(q/take!! queue)))))
        (is (nil? (now!! queue)))))))

(deftest a-job-that-is-not-done-within-its-time-is-another-s
  (with-store
    (fn [store]
      (let [queue (q/queue store :slow)]
        (q/put!! queue :slow)
        (let [first-one (q/take!! queue {:within-ms 100})
              second-one (q/take!! queue {:timeout-ms 20000})]
          (is (= [:slow 2] [@second-one (:attempt second-one)]))
          (is (= :queues/lost (error-of (q/done!! first-one))))
          (is (true? (q/done!! second-one))))))))

(deftest what-always-fails-is-among-the-dead-letters
  (with-store
    (fn [store]
      (let [queue (q/queue store :work {:attempts 2, :retry-ms 1})
            dead  (q/queue store [:work :dead])]
        (q/put!! queue :poison {:id 7})
        (with-open [_workers (q/work! queue (fn [job] (throw (ex-info (str "no " @job) {}))))]
          (let [letter (q/take!! dead {:timeout-ms 30000})]
            (is (= {:job :poison, :reason "clojure.lang.ExceptionInfo: no :poison", :attempts 2, :id 7, :queue :work}
                   @letter))
            (is (= {:count 0, :dead 1} (select-keys @queue [:count :dead])))
            (q/done!! letter)))
        (testing "also what never came to an end"
          (q/put!! queue :kills)
          (dotimes [_ 2]
            (.close (q/take!! queue)))
          (is (nil? (now!! queue)))
          (is (= :kills (:job @(q/take!! dead {:timeout-ms 20000})))))
        (testing "or was declared dead"
          (q/put!! queue :bad)
          @(q/dead! (q/take!! queue) {:because "bad"})
          (is (= {:because "bad"} (:reason @(q/take!! dead {:timeout-ms 20000})))))))))

(deftest effects-and-done-are-one-write
  (stores/with-shared ["a" "b" "c"]
    (fn [a b c]
      (let [stores [a b c]
            queue  (q/queue a :numbers)
            sum    (d/atom a [:quorate/everywhere :sum] 0)
            jobs   100]
        (run! deref (doall (for [n (range jobs)] (q/put! queue n))))
        (let [workers (doall (for [store stores]
                               (let [sum (d/atom store [:quorate/everywhere :sum])]
                                 (q/work! (q/queue store :numbers)
                                          (fn [job]
                                            (d/dosync store
                                              (swap! sum + @job)
                                              (q/done! job)))
                                          {:threads 4}))))]
          (is (= (reduce + (range jobs)) (d/wait-for sum #{(reduce + (range jobs))} 60000 :late)))
          (run! (fn [^Closeable w] (.close w)) workers))
        (is (zero? (long (:count @queue))))
        (testing "nothing is written for a job that is lost"
          (q/put!! queue 1000)
          (let [job (q/take!! queue)]
            (.close (closing job))
            (is (eventually #(zero? (long (:held @queue)))))
            (is (= :queues/lost (error-of (d/dosync a (swap! sum + @job) (q/done! job)))))
            (is (= (reduce + (range jobs)) @sum))))
        (testing "what a transaction throws away was never put"
          (is (= :no (try (d/dosync a (q/put! queue :never) (throw (ex-info "" {}))) (catch ExceptionInfo _ :no))))
          (is (= 1 (:count @queue))))))))

(deftest full-is-said-only-of-a-put-that-cannot-take-effect
  (stores/with-own ["a" "b" "c"]
    (fn [a b c]
      (let [queue (q/queue a :work {:limit {:count 100}})
            puts  (mapv #(or (error-of (q/put!! queue % {:timeout-ms 1})) :written) (range 30))]
        (is (not-any? #{:queues/full} puts))
        (run! kv/close [b c])
        (is (contains? #{:raft/command-timeout :raft/unavailable}
                       (error-of (q/put!! queue :alone {:timeout-ms 200}))))))))

(defn- with-patient-store [f]
  (support/with-patient-commands #(with-store f)))

(deftest puts-that-gave-up-do-not-hold-up-one-that-waits
  (with-patient-store
    (fn [store]
      (let [queue (q/queue store :crowded {:limit {:count 1}})]
        (q/put!! queue :first)
        (is (= #{:queues/full} (set (map #(error-of @%) (mapv #(q/put! queue % {:timeout-ms 300}) (range 500))))))
        (let [patient (q/put! queue :patient {:timeout-ms 60000})
              job     (q/take!! queue)]
          ;; By the time this take ends, the long-running one is waiting.
          (is (= :queues/full (error-of (q/put!! queue :hasty {:timeout-ms 300}))))
          (q/done!! job)
          (is (int? (deref patient 20000 :late))))))))

(deftest a-full-queue-lets-others-wait
  (with-patient-store
    (fn [store]
      (let [queue (q/queue store :small {:limit {:count 2}})]
        (run! #(q/put!! queue %) [1 2])
        (is (= :queues/full (error-of (q/put!! queue 3 {:timeout-ms 300}))))
        (is (= :queues/full (error-of (d/dosync store (q/put! queue 3)))))
        (let [waiting (mapv #(q/put! queue % {:timeout-ms 30000}) (range 3 9))]
          (is (= (set (range 1 9)) (set (repeatedly 8 #(let [job (q/take!! queue {:timeout-ms 20000})]
                                                         (q/done!! job)
                                                         @job)))))
          (is (every? #(pos-int? (deref % 20000 nil)) waiting)))))))

(deftest closing-the-workers-lets-them-finish
  (with-store
    (fn [store]
      (let [queue   (q/queue store :drained)
            begun   (CountDownLatch. 1)
            ended   (atom 0)
            closer  (promise)
            workers (q/work! queue (fn [_]
                                     (.countDown begun)
                                     (eventually #(= Thread$State/TIMED_WAITING (.getState ^Thread @closer)))
                                     (swap! ended inc)))]
        (run! #(q/put!! queue %) [1 2])
        (is (.await begun 20 TimeUnit/SECONDS))
        (deliver closer (Thread/currentThread))
        (.close workers)
        (is (= 1 @ended))
        (is (= 1 (:count @queue)))))))

(deftest wrong-calls-are-refused-with-the-reason
  (with-store
    (fn [store]
      (let [queue (q/queue store :misused)]
        (is (= :raft/invalid
               (error-of (q/queue store :other {:limit 5}))
               (error-of (q/queue store :other {:limit {:heft 5}}))
               (error-of (q/queue :store :other))
               (error-of (q/put! queue 1 {:delay 5}))
               (error-of (q/take! queue {:timeout-ms 0}))))
        (is (= :raft/unreadable (error-of (q/put! queue inc)) (error-of (q/put! queue 1 {:id {}}))))
        (is (thrown? IllegalStateException (d/dosync store (q/take!! queue))))
        (is (re-find #"Queue :misused" (pr-str queue)))
        (q/put!! queue 1)
        (let [job (q/take!! queue)]
          (is (re-find #"attempt 1, held" (pr-str job))))))))

(deftest a-closed-store-ends-waiting
  (stores/with-own ["s"]
    (fn [store]
      (let [queue   (q/queue store :work)
            waiting (q/take! queue)
            workers (q/work! queue (fn [_]))]
        (Thread/sleep 100)
        (kv/close store)
        (is (= :raft/shutdown (error-of (deref waiting 20000 :still-waiting))))
        (is (= :raft/shutdown (error-of (q/take! queue))))
        (.close workers)))))
