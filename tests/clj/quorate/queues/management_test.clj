(ns quorate.queues.management-test
  "Stored options, administration, dead letters, and how queue writes combine."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.data.change :as change]
            [quorate.impl.queues.storage.entries :as entries]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited fresh listed next-job store]]
            [quorate.test :as qt])
  (:import (java.time Instant)
           (java.util Arrays Random)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(def ^:private hour 3600000)

(defn- kill! [queue x opts]
  (q/put!! queue x opts)
  (q/dead!! (next-job queue) "failed"))

(deftest options-are-stored-and-adopted
  (let [dead    [(random-uuid) "é" -1]
        queue   (fresh {:attempts 1, :limit {:count 1}, :dead dead})
        adopted (q/queue (store) (:name queue))]
    (is (= {:attempts 1, :retry-ms 1000, :retry-jitter 0.2, :limit {:count 1}, :dead dead} (q/options adopted)))
    (q/put!! adopted :a)
    (is (= :queues/full (error-of (d/dosync (store) (q/put! adopted :b)))))
    (q/retry!! (next-job adopted))
    (is (= [:a] (map :job (listed (q/queue (store) dead)))))
    (q/queue (store) (:name queue) {:retry-ms 5})
    (is (= {:attempts 25, :default-attempts? true, :retry-ms 5, :retry-jitter 0.2, :limit {:bytes 9}, :dead dead}
           (q/configure!! adopted {:attempts nil, :limit {:bytes 9}})
           (q/options queue)))))

(deftest concurrent-configuration-loses-no-change
  (let [queue   (fresh)
        changes [{:attempts 2} {:retry-ms 3} {:dead :elsewhere} {:limit {:count 4}}]]
    (run! deref (mapv #(q/configure! queue %) changes))
    (is (= (apply merge {:retry-jitter 0.2} changes) (q/options queue)))))

(deftest raising-a-limit-admits-waiting-puts
  (let [queue (doto (fresh {:limit {:count 1}}) (q/put!! :first))
        puts  (mapv #(q/put! queue %) (range 200))]
    (is (= :queues/full (error-of (d/dosync (store) (q/put! queue :refused)))))
    (q/configure!! queue {:limit nil})
    (is (every? int? (map awaited puts)))
    (is (= 201 (:count @queue)))))

(deftest reading-creates-nothing
  (let [queue (fresh)]
    (is (= {:count 0, :bytes 0, :held 0, :dead 0, :oldest nil} @queue))
    (is (= [nil nil [] false 0 0]
           [(q/take!! queue {:timeout-ms 1}) (q/job queue 1) (listed (q/dead-letters queue)) (q/cancel!! queue 1)
            (q/purge!! queue) (q/retry-dead!! queue)]))
    (is (not-any? #{(:name queue)} (q/queues (store))))
    (is (= [false false] [(q/exists? queue) (q/delete!! queue)]))))

(deftest deleting-leaves-nothing-in-the-store-or-the-jvm
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [store     (qt/node cluster "a")
          rt        (:quorate.raft/runtime store)
          resources (fn [] [(kv/count-keys!! store nil) (q/queues store) (count @(:queues rt))
                            (count @(:kv-watches rt)) (count @(:at-close rt)) (count (:timers (:background rt)))])
          baseline  (resources)
          queue     (q/queue store :mail {:attempts 2})]
      (is (nil? (q/take!! queue {:timeout-ms 20})))
      (kill! queue :dead nil)
      (q/put!! queue :later {:delay-ms hour, :id :later})
      (q/schedule!! queue :hourly :tick {:every-ms hour, :start-at (.plusMillis (Instant/now) hour)})
      (run! deref (mapv #(q/put! queue % {:id (str %)}) (range 4200)))
      (let [job (q/take!! queue {:within-ms hour})]
        (is (= [:mail [:mail :dead]] (q/queues store)))
        (is (true? (q/delete!! queue)))
        (is (eventually #(= baseline (resources))) (pr-str baseline (resources)))
        (is (= :queues/lost (error-of (q/done!! job)))))
      (testing "and the handle re-creates the queue with its options"
        (q/put!! queue :again)
        (is (= 2 (:attempts (q/options queue))))))))

(deftest jobs-can-be-listed-cancelled-and-rescheduled
  (let [queue (fresh)
        at    (Instant/parse "2999-01-01T00:00:00Z")
        _     (q/put!! queue :held {:id nil})
        job   (next-job queue)
        id    (q/put!! queue :generated)]
    (q/put!! queue :later {:id "later", :delay-ms hour})
    (d/dosync (store) (q/put! queue :x {:id [:x]}) (q/put! queue :y))
    (is (= [[:held :held 1] [:later :delayed 0] [:generated :ready 0] [:x :ready 0] [:y :ready 0]]
           (listed queue (juxt :value :state :attempts))))
    (is (= (listed queue)
           (map :value (mapcat :jobs (iteration #(q/jobs queue {:limit 2, :after %}) :kf :next)))
           (map #(:value (q/job queue %)) (listed queue :id))))
    (is (pos? (long (:due-in-ms (q/job queue "later")))))
    (is (= [true true false false]
           [(q/reschedule!! queue id {:at at}) (q/reschedule!! queue "later" {:delay-ms 0})
            (q/reschedule!! queue nil {:at at}) (q/reschedule!! queue :missing {:at at})]))
    (is (= [[id at]] (map (juxt :id :at) (:jobs (q/jobs queue {:state :delayed})))))
    (is (= (repeat 5 true) (mapv #(q/cancel!! queue %) (listed queue :id))))
    (is (= :queues/lost (error-of (q/done!! job))))
    (is (= :added (:status (q/offer!! queue :new {:id "later"}))))))

(deftest offer-tells-what-happened-and-purge-spares-held-jobs
  (let [queue (fresh)
        offer #(:status (q/offer!! queue %1 (assoc %2 :id :k)))]
    (is (= [:added :duplicate :replaced] [(offer 1 {:delay-ms hour}) (offer 2 nil) (offer 3 {:replace? true})]))
    (is (= 3 @(next-job queue)))
    (is (= :duplicate (offer 4 {:replace? true})))
    (run! #(q/put!! queue % {:delay-ms %}) [0 hour])
    (is (= [2 [3]] [(q/purge!! queue) (listed queue)]))))

(deftest a-job-is-due-at-its-wall-clock-time
  (let [queue (fresh)
        at    (.plusMillis (Instant/now) 300)]
    (q/put!! queue :past {:at (java.util.Date. 0)})
    (q/put!! queue :soon {:at at})
    (is (= [:past :soon] [@(next-job queue) @(next-job queue)]))
    (is (not (.isBefore (Instant/now) at)))))

(deftest a-transaction-sees-its-own-writes
  (let [queue (doto (fresh {:limit {:count 1}}) (q/put!! 1 {:id :feed}))
        job   (next-job queue)]
    (is (= :queues/lost (error-of (d/dosync (store) (q/done! job) (q/retry! job)))))
    (d/dosync (store) (q/done! job) (q/put! queue 2 {:id :feed}) (q/put! queue 3 {:id :feed}))
    (is (= [2] (listed queue))))
  (let [queue (doto (fresh {:limit {:count 1}}) (q/put!! 1 {:id :feed}))
        job   (next-job queue)]
    (d/dosync (store) (q/put! queue 2 {:id :feed}) (q/done! job))
    (is (= [2] (listed queue)))
    (d/dosync (store) (q/cancel! queue :feed) (q/put! queue 3 {:id :k}) (q/reschedule! queue :k {:delay-ms hour}))
    (is (= :queues/full (error-of (d/dosync (store) (q/cancel! queue :k) (q/put! queue 4) (q/put! queue 5)))))
    (is (= [[3 :delayed]] (listed queue (juxt :value :state))))))

(deftest writes-can-be-fenced-by-a-lock
  (let [queue (fresh)
        grant (l/acquire!! (store) (:name queue))
        fence {:while grant}]
    (run! #(q/put!! queue % (assoc fence :id %)) [:a :a :b :c])
    (is (true? (q/done!! (next-job queue) fence)))
    @(l/release! grant)
    (with-open [job (next-job queue)]
      (is (= :locks/lost
             (error-of (q/put!! queue :d fence))
             (error-of (d/dosync (store) (q/put! queue :d fence)))
             (error-of (q/retry!! job fence))
             (error-of (q/dead!! job "no" fence))
             (error-of (q/release!! job fence))
             (error-of (q/done!! job fence))
             (error-of (q/cancel!! queue :c fence))
             (error-of (q/reschedule!! queue :c (assoc fence :delay-ms hour)))
             (error-of (q/purge!! queue fence)))))
    (is (eventually #(= [[:b :ready] [:c :ready]] (listed queue (juxt :value :state)))))))

(deftest dead-letters-can-be-retried-and-purged
  (let [dead          (fresh)
        [queue other] (repeatedly #(fresh {:dead (:name dead), :limit {:count 3}}))]
    (kill! other :foreign nil)
    (run! #(kill! queue % {:id %}) [:a :b :c :d])
    (is (= [0 1] (mapv #(q/retry-dead!! queue {:id %}) (take 2 (listed dead :id)))))
    (q/put!! queue :newer {:id :b})
    (is (= :queues/full (error-of (q/retry-dead!! queue))))
    (is (= [[:a :a 0] [:b :newer 0] [:c :c 0]] (listed queue (juxt :id :value :attempts))))
    (is (= 2 (q/purge-dead!! queue)))
    (q/delete!! queue)
    (is (= [:foreign] (map :job (listed dead))))
    (is (= [1 [:foreign] []] [(q/retry-dead!! other) (listed other) (listed dead)]))))

(deftest a-queue-is-not-its-own-dead-letter-queue
  (let [queue (fresh)
        own   {:dead (:name queue)}]
    (is (= :raft/invalid (error-of (q/configure!! queue own)) (error-of (q/queue (store) (:name queue) own))))
    (is (false? (q/exists? queue)))))

(deftest an-old-letter-with-an-undecodable-job-can-be-retried
  (let [queue (fresh)]
    ;; As release 0.3.0 stored it.
    (q/put!! (q/dead-letters queue) {:job nil, :undecodable "obsolete", :bytes (codec/encode :mail), :reason "failed"
                                     :attempts 1, :id :k, :queue (:name queue)})
    (is (= [1 [[:k :mail]]] [(q/retry-dead!! queue) (listed queue (juxt :id :value))]))))

(deftest deleting-spares-the-letters-of-other-queues
  (let [queue (doto (fresh) (kill! :own nil))
        dead  (q/dead-letters queue)
        other (doto (fresh {:dead (:name dead)}) (kill! :foreign nil))]
    (is (true? (q/delete!! queue)))
    (is (= [false [:foreign]] [(q/exists? queue) (map :job (listed dead))]))
    (is (= 1 (q/retry-dead!! other)))
    (q/delete!! queue)
    (is (false? (q/exists? dead)))))

(deftest deleting-spares-other-queues-letters-that-failed-again
  (let [queue (doto (fresh) (kill! :own nil))
        dead  (q/dead-letters queue)]
    (kill! (fresh {:dead (:name dead)}) :foreign nil)
    (dotimes [_ 2]
      (q/dead!! (next-job dead) "again"))
    (q/delete!! queue)
    (is (= [:foreign] (map (comp :job :job) (listed (q/dead-letters dead)))))))

(deftest purging-spares-a-letter-that-is-taken-meanwhile
  (let [queue (doto (fresh) (kill! :a nil) (kill! :b nil))
        dead  (q/dead-letters queue)
        taken (delay (next-job dead))
        send! change/send!]
    (with-redefs [change/send! (fn [rt operation & more]
                                 (when (= :purge operation) @taken)
                                 (apply send! rt operation more))]
      (is (= 1 (q/purge-dead!! queue))))
    (is (true? (q/done!! @taken)))))

(deftest a-put-is-submitted-before-it-returns
  (let [queue   (fresh {:limit {:count 99}})
        send!   change/send!
        threads (atom #{})]
    (with-redefs [change/send! (fn [rt operation & more]
                                 (when (= :append operation) (swap! threads conj (Thread/currentThread)))
                                 (apply send! rt operation more))]
      (dotimes [n 10] (q/put!! queue n)))
    (is (= #{(Thread/currentThread)} @threads))))

(deftest an-undecodable-job-is-dead-lettered-and-can-be-retried
  (let [queue (doto (fresh {:attempts 2, :retry-ms 1}) (q/put!! (support/->Unreadable)))]
    (reset! support/readable? false)
    (try
      (is (string? (first (listed queue :undecodable))))
      (with-open [_ (q/work! queue deref)]
        (is (eventually #(= 1 (:dead @queue)))))
      (let [[{:keys [job undecodable attempts]}] (listed (q/dead-letters queue))]
        (is (= [nil true 2] [job (string? undecodable) attempts])))
      (is (= 1 (q/retry-dead!! queue)))
      (finally (reset! support/readable? true)))
    (is (= (class (support/->Unreadable)) (class @(next-job queue))))))

(deftest release-refunds-the-attempt-and-an-exception-is-a-reason
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job {:id :k}))]
    (dotimes [_ 3] (q/release!! (next-job queue)))
    (q/dead!! (next-job queue) (Exception. "no"))
    (is (= [{:job :job, :reason "java.lang.Exception: no", :attempts 1, :id :k, :queue (:name queue)}]
           (listed (q/dead-letters queue))))))

(deftest dead-letters-round-trip-and-truncation-is-detected
  (let [random (Random. 52)]
    (dotimes [_ 200]
      (let [[n r]   (repeatedly #(inc (.nextInt random 1000000)))
            letter  {:attempts n, :queue (nth [n (str n "\0") [:a [n]] nil] (.nextInt random 4)), :id (str r),
                     :reason {:n n}, :job [r]}
            out     (reduce wire/blob! (-> (wire/sink) (wire/u8! 5) (wire/u32! n))
                            [(entries/element-bytes (:queue letter)) (entries/key-suffix [r 0 (:id letter)])
                             (codec/encode (:reason letter))])
            cut     (.nextInt random (int (wire/size out)))
            encoded (wire/built (wire/raw! out (codec/encode (:job letter))))]
        (is (= [letter :raft/corrupt]
               [(codec/decode encoded) (error-of (codec/decode (Arrays/copyOf encoded cut)))]))))))

(deftest invalid-combinations-are-refused
  (let [queue (fresh)]
    (is (= :raft/invalid
           (error-of (q/put! queue 1 {:at (Instant/now), :delay-ms 1}))
           (error-of (q/put! queue 1 {:replace? true}))
           (error-of (q/put!! queue 1 {:while :lock}))
           (error-of (q/reschedule! queue 1 {}))
           (error-of (q/jobs queue {:after "not a cursor"}))
           (error-of (q/configure! queue {:keep {:ms 1}}))
           (error-of (q/put! :mail 1))
           (error-of (q/done! nil))))
    (doseq [f [q/delete! q/purge! q/retry-dead! q/purge-dead! q/jobs #(q/configure! % {})]]
      (is (thrown? IllegalStateException (d/dosync (store) (f queue)))))))
