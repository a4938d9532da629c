(ns quorate.queues.hardening-test
  "Queues at scale, beside bad neighbours, and in races."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [error-of eventually]]
            [quorate.impl.data.change :as change]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.consuming.arrivals :as arrivals]
            [quorate.impl.queues.consuming.dispatcher :as dispatcher]
            [quorate.impl.queues.consuming.holdings :as holdings]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.impl.queues.storage.layout :as layout]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited fresh listed next-job store]]
            [quorate.ring.servers :as servers]
            [quorate.spi :as spi]
            [quorate.test :as qt])
  (:import (quorate.impl Answer)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- intercepting
  "Calls `body` while every command is replaced by `(f operation submit)`."
  [f body]
  (let [send! change/send!]
    (with-redefs [change/send! (fn [rt operation & more] (f operation #(apply send! rt operation more)))]
      (body))))

(defn- commands [body]
  (let [sent (atom [])]
    (intercepting (fn [operation submit] (swap! sent conj operation) (submit)) body)
    (frequencies @sent)))

(defn- timeout []
  (ex-info "Timed out." {:error :raft/command-timeout}))

(defn- reopened [queue]
  (q/queue (store) (:name queue)))

(defn- times! [n f]
  (into [] (mapcat #(mapv deref (mapv f %))) (partition-all 512 (range n))))

(defn- bury! [queue n]
  (times! n #(q/put! queue %))
  (let [jobs (times! n (fn [_] (q/take! queue)))]
    (times! n #(q/dead! (jobs %) "no"))))

(defn- check-bulk-release [n]
  ;; Releases the jobs that other tests left held.
  (qt/restart! qt/*cluster* "a")
  (let [queue (doto (fresh) (q/put!! :finished))
        job   (next-job queue)]
    (times! n #(q/put! queue %))
    (times! n (fn [_] (q/take! queue)))
    (intercepting (fn [_ _] (throw (timeout))) #(error-of (q/done!! job)))
    (is (= {:done 1, :release (inc (quot n 4096))} (commands #(qt/restart! qt/*cluster* "a"))))
    (is (= {[:ready 0] n}
           (->> (iteration #(q/jobs (reopened queue) {:limit 1000, :after %}) :kf :next, :vf :jobs)
                (into [] (comp cat (map (juxt :state :attempts))))
                frequencies)))
    (q/delete!! (reopened queue))))

(deftest closing-releases-jobs-in-bulk
  (check-bulk-release 300)
  (testing "in as many batches as the engine asks for"
    (next-job (doto (fresh) (q/put!! :job)))
    (let [batches (atom 0)
          more    (fn [outcome] (assoc outcome :results [{:count 1, :more? (< (swap! batches inc) 3)}]))]
      (intercepting (fn [operation submit] (cond-> (submit) (= :release operation) (futures/then more)))
                    #(qt/restart! qt/*cluster* "a"))
      (is (= 3 @batches)))))

(deftest forged-letters-are-not-retried
  (let [shared (fresh)
        victim (doto (fresh {:dead (:name shared)}) (bury! 1))
        id     (q/put!! shared {:queue (:name victim), :job :forged, :id "x"})]
    (testing "nor can one be passed off as the engine's"
      (let [{:keys [ready] :as inside} (:inside shared)
            real (layout/payload (:value (first (:entries @(layout/page! inside :linearizable ready nil)))))]
        (q/put!! (q/dead-letters shared) {:queue (:name shared), :job nil, :bytes real, :id "y"})
        (is (= 0 (q/retry-dead!! shared)))))
    (is (= [0 1 [0]] [(q/retry-dead!! victim id) (q/retry-dead!! victim) (listed victim)]))
    (is (= [1 [0 :forged]] [(q/retry-dead!! victim {:unverified? true}) (listed victim)]))))

(deftest http-touches-only-the-dead-letter-queue-that-it-authorized
  (let [server (servers/server (store) :command-timeout-ms support/wait-ms)
        lookup q/dead-letters]
    (doseq [action ["retry" "purge"]]
      (let [secret (fresh)
            queue  (doto (fresh {:dead (:name secret)}) (bury! 1) (q/configure!! {:dead nil}) (bury! 1))
            public (lookup queue)]
        (with-redefs [q/dead-letters #(let [dead (lookup %)] (q/configure!! % {:dead (:name secret)}) dead)]
          (is (= 200 (servers/status server :post (str "/_queues/" (:name queue) "/dead/" action)))))
        (is (= [0 1] (map (comp count listed) [public secret])))))))

(deftest blocking-calls-use-a-bounded-number-of-threads
  (let [gate    (promise)
        threads (atom #{})
        call!   (fn [_] (spi/run-blocking! (store) #(do (swap! threads conj (Thread/currentThread)) @gate)))
        calls   (mapv call! (range 200))]
    (try
      (is (eventually #(<= 64 (count @threads))))
      (when (is (= 64 (count @threads)))
        (let [refused (filterv future-done? (mapv call! (range 16384)))]
          (is (= {:raft/overloaded 136} (frequencies (map #(error-of @(futures/then % identity)) refused))))))
      (finally (deliver gate true)))
    (is (every? true? (map awaited calls)))))

(deftest deleting-removes-letters-that-are-taken-meanwhile
  (let [queue (doto (fresh) (bury! 260))
        dead  (q/dead-letters queue)
        other (doto (fresh {:dead (:name dead)}) (bury! 1))
        taken (delay (times! 260 (fn [_] (q/take! dead))))]
    (intercepting (fn [operation submit] (when (= :purge operation) @taken) (submit)) #(q/delete!! queue))
    (is (= [(:name other)] (distinct (map :queue (listed dead)))))))

(defn- rival
  "A handle with a dispatcher of its own, as in another process."
  [queue]
  (assoc-in queue [:inside :id] (Object.)))

(defn- with-backoff [ms body]
  (with-redefs [arrivals/backoff-min-ms ms, arrivals/backoff-max-ms ms]
    (body)))

(defn- await-idle! [handles]
  (is (eventually #(every? (fn [{{:keys [rt id]} :inside}]
                             (let [{:keys [watch notified in-flight]} @(:state (get @(:queues rt) id))]
                               (and watch (not notified) (= 0 in-flight))))
                           handles))))

(deftest waiting-processes-do-not-all-race-for-every-job
  (let [queue  (fresh)
        rivals (vec (repeatedly 50 #(rival queue)))
        takes  (mapv q/take! rivals)]
    (await-idle! rivals)
    (with-backoff 3600000
      (fn []
        (q/put!! queue :first)
        (let [winner (eventually #(some (fn [[r taking]] (when (realized? taking) r)) (map vector rivals takes)))
              losers (remove #{winner} rivals)]
          (is (eventually #(every? (fn [{{:keys [rt id]} :inside}]
                                     (pos? (:backoff-ms @(:arrivals (get @(:queues rt) id)))))
                                   losers)))
          (is (>= 30 (:take (commands #(dotimes [n 10]
                                         (let [taking (q/take! winner)]
                                           (await-idle! [winner])
                                           (q/put!! queue n)
                                           (q/done!! (awaited taking))))))))
          (testing "but none times out beside a ready job"
            (run! future-cancel takes)
            (let [loser  (rival queue)
                  _      (q/put!! queue :keeps-the-dispatcher)
                  _      (next-job loser)
                  state  (:arrivals (get @(:queues (:rt (:inside loser))) (:id (:inside loser))))
                  timer  (promise)
                  taking (with-redefs [dispatcher/unless-answered! #(deliver timer %3)]
                           (q/take! loser {:timeout-ms 1}))]
              (await-idle! [loser])
              (swap! state assoc :backoff-ms 3600000)
              (q/put!! queue :late)
              (is (eventually #(arrivals/pending? state)))
              (@timer)
              (is (= :late (some-> (awaited taking) deref))))))))))

(deftest a-take-reports-the-close-and-not-the-timeout-of-its-last-poll
  (with-open [cluster (qt/cluster 1 {:default-command-timeout 120000})]
    (let [queue  (q/queue (qt/node cluster "a") :empty)
          poll   (Answer.)
          taking (intercepting (fn [operation submit] (if (= :take operation) poll (submit))) #(q/take! queue))]
      (swap! (:at-close (:rt (:inside queue))) conj #(.completeExceptionally poll (timeout)))
      (qt/kill! cluster "a")
      (is (= :raft/shutdown (error-of (awaited taking)))))))

(deftest processes-that-back-off-still-get-every-job
  (let [queue  (fresh)
        rivals (vec (repeatedly 8 #(rival queue)))
        takes  (mapv q/take! rivals)]
    (await-idle! rivals)
    (dotimes [n 8]
      (q/put!! queue n)
      (is (eventually #(= (inc n) (count (filter realized? takes))))))))

(deftest a-process-does-not-back-off-from-its-own-threads
  (let [state (doto (arrivals/arrivals) (arrivals/polled! nil true))]
    (is (= [0 0 0 32 128 512 512] (mapv #(:backoff-ms (arrivals/polled! state % false)) [0 nil true 1 1 1 1])))
    (is (= 0 (:backoff-ms (arrivals/polled! state 1 true))))))

(deftest a-poison-job-spares-a-job-of-another-queue
  (let [mail   (doto (fresh {:attempts 2}) (q/put!! :healthy))
        video  (doto (fresh {:attempts 3}) (q/put!! :poison))
        ready? (fn [queue] (not-any? #{:held} (listed (reopened queue) :state)))]
    (dotimes [_ 3]
      (next-job (reopened video))
      (q/take!! (reopened mail) {:timeout-ms 1})
      (qt/kill! qt/*cluster* "a")
      (qt/restart! qt/*cluster* "a")
      (is (eventually #(every? ready? [mail video]))))
    (is (= [[:healthy 1]] (listed (reopened mail) (juxt :value :attempts))))))

(deftest checks-of-held-jobs-do-not-pile-up
  (let [queue   (doto (fresh) (q/put!! :job))
        ticks   (atom 0)
        lookups (atom 0)
        stalled (java.util.concurrent.CompletableFuture.)
        own?    #(= (:name queue) (:name (:queue (:inside %))))]
    (with-redefs [holdings/look-up!  (fn [_ job] (when (own? job) (swap! lookups inc)) stalled)
                  job/check-session! #(do (when (and (own? %) (pos? @lookups)) (swap! ticks inc)) true)]
      (next-job queue)
      (is (eventually #(< 3 @ticks)))
      (is (= 1 @lookups)))
    (.complete stalled nil)))
