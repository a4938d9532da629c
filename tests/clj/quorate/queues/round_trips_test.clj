(ns quorate.queues.round-trips-test
  "Workers send their acknowledgement with their next claim. The tests hold back the answers to real commands."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.data.change :as change]
            [quorate.impl.futures :as futures]
            [quorate.impl.queues.active :as active]
            [quorate.impl.queues.consuming.acks :as acks]
            [quorate.impl.queues.consuming.dispatcher :as dispatcher]
            [quorate.impl.queues.consuming.job :as job]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of fresh listed]])
  (:import (java.io Closeable)
           (java.util.concurrent CompletableFuture Semaphore)))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- filled
  ([n] (filled n nil))
  ([n opts]
   (let [queue (fresh opts)]
     (run! deref (mapv #(q/put! queue % {:id [:job %]}) (range n)))
     queue)))

(defn- intercepting
  "Calls `body` while each command of a consumer is replaced by `(f {:operation :acks} submit)`."
  [f body]
  (let [send! change/send!]
    (with-redefs [change/send! (fn [rt operation guards writes ms]
                                 (let [submit #(send! rt operation guards writes ms)]
                                   (if (#{:take :done :retry :release} operation)
                                     (f {:operation operation, :acks (count guards)} submit)
                                     (submit))))]
      (body))))

(defn- held-back [answer gate]
  (futures/then gate (fn [_] answer)))

(defn- states [queue]
  (frequencies (listed queue (juxt :state :attempts))))

(defn- stopping? [^quorate.impl.queues.workers.Workers workers]
  (every? #(:stopping? @(:state %)) (vals (.-by-thread workers))))

(deftest a-job-costs-one-command
  (doseq [source [identity #(vector % (fresh))]
          :let   [queue (filled 20 {:concurrency 1}), seen (atom []), commands (atom []), last-job (promise)]]
    (intercepting (fn [command submit] (swap! commands conj command) (submit))
                  #(with-open [_ (q/work! (source queue) (fn [job]
                                                           (when (= 20 (count (swap! seen conj @job)))
                                                             (deliver last-job @commands))))]
                     (is (= {{:operation :take, :acks 0} 1, {:operation :take, :acks 1} 19}
                            (frequencies (awaited last-job))))))
    (is (= [(range 20) [] 20] [@seen (listed queue) (:completed (q/stats queue))]))))

(deftest no-worker-waits-for-the-round-trip-of-another
  (doseq [[ending outcome] {:returning identity, :throwing (fn [_] (throw (Exception. "expected")))}
          :let [threads 8, queue (filled (* 3 threads) {:retry-ms 3600000})
                started (atom 0), turns (Semaphore. 0), answers (CompletableFuture.)]]
    (testing ending
      (with-open [_ (q/work! queue #(do (swap! started inc) (.acquire turns) (outcome %)) {:threads threads})]
        (is (eventually #(= threads @started)))
        (intercepting (fn [_ submit] (held-back (submit) answers))
                      (fn []
                        (try
                          (dotimes [n threads]
                            (.release turns)
                            (eventually #(= (- (* 2 threads) (inc n)) (:ready (q/stats queue)))))
                          (is (= [threads threads] [@started (:held @queue)]))
                          (finally (.complete answers nil)))
                        (is (eventually #(= (* 2 threads) @started)) "One round of answers starts a job on each.")))
        (.release turns 1000)))))

(defn- in-flight [queue]
  (let [{:keys [rt id]} (:inside queue)]
    (:in-flight @(:state (active/lookup rt id)))))

(deftest a-large-pool-shares-eight-polls
  (doseq [busy [0 1]
          :let [threads 40, queue (filled (* 3 threads)), started (atom 0), turns (Semaphore. 0)
                commands (atom 0), answers (CompletableFuture.), {:keys [rt id]} (:inside queue)
                waiting #(let [{:keys [waiting]} (active/lookup rt id)] (locking waiting (count waiting)))]]
    (with-open [_ (q/work! queue (fn [_] (swap! started inc) (.acquire turns)) {:threads threads})]
      (is (eventually #(and (= threads @started) (= 0 (in-flight queue)))))
      (intercepting (fn [_ submit] (swap! commands inc) (held-back (submit) answers))
                    (fn []
                      (try
                        (dotimes [n (- threads busy)]
                          (.release turns)
                          (eventually #(= (inc n) (waiting))))
                        (when (zero? busy)
                          (is (eventually #(= threads (:completed (q/stats queue)))) "None waits for an answer."))
                        (is (>= 8 @commands))
                        (finally (.complete answers nil)))
                      (is (eventually #(= (- (* 2 threads) busy) @started)) "None waits for a busy handler.")))
      (.release turns 1000))))

(deftest strict-order-chooses-a-queue-after-the-acknowledgement
  (let [high (fresh), low (filled 3), seen (atom []), commands (atom [])]
    ;; The worker cannot have heard of a job that arrives just before its acknowledgement.
    (intercepting (fn [{:keys [acks] :as command} submit]
                    (when (and (= 1 acks) (= 1 (count (swap! commands conj command))))
                      (q/put!! high :urgent))
                    (submit))
                  #(with-open [_ (q/work! [high low] (fn [job] (swap! seen conj @job)))]
                     (is (eventually (fn [] (= 4 (count @seen)))))))
    (is (= [0 :urgent 1 2] @seen))))

(deftest a-worker-that-stops-waiting-before-its-acknowledgement-is-queued-blocks-no-poll
  (let [queue (filled 3), ack (acks/offer! (job/settlement (q/take!! queue) job/done))]
    (dispatcher/woken! ack)
    (q/done!! (awaited (dispatcher/take! (:inside queue) {:ack ack})))
    (with-open [^Closeable job (awaited (q/take! queue))]
      (is (= 2 @job)))))

(deftest workers-that-wake-together-share-a-command
  (let [queue (fresh), acks (atom []), woken! dispatcher/woken!, [slow? late] [(atom true) (promise)]
        {:keys [rt id]} (:inside queue)
        queued #(let [{:keys [waiting acks]} (active/lookup rt id)] (locking waiting (count (:queued acks))))
        [running finish] [(atom 0) (promise)]]
    (run! deref (mapv #(q/put! queue %) (range 24)))
    (with-open [_ (q/work! queue (fn [_] (swap! running inc) @finish) {:threads 8})]
      (is (eventually #(= 8 @running)))
      ;; The first worker to be answered is slow to wake up.
      (with-redefs [dispatcher/woken! (fn [ack] (when (compare-and-set! slow? true false) @late) (woken! ack))]
        (intercepting (fn [command submit] (swap! acks conj (:acks command)) (submit))
                      (fn []
                        (try
                          (deliver finish true)
                          (is (eventually #(= 7 (queued))))
                          (finally (deliver late true)))
                        (is (eventually #(= 24 (:completed (q/stats queue)))))))))
    (is (some #{7} @acks))))

(deftest a-job-and-its-timeout-start-after-the-last-settlement
  (let [queue  (filled 2 {:retry-ms 3600000})
        answer (CompletableFuture.)
        events (atom [])
        assign job/assign!]
    (with-redefs [job/assign! (fn [job queue opts]
                                (swap! events conj [(if (:within-ms opts) :timed :delivered) @job])
                                (assign job queue opts))]
      (intercepting (fn [{:keys [operation]} submit] (cond-> (submit) (= :retry operation) (held-back answer)))
                    #(with-open [_ (q/work! queue (fn [job] (when (= 0 @job) (throw (Exception. "expected"))))
                                            {:within-ms 3600000})]
                       (eventually (fn [] (some #{[:delivered 1]} @events)))
                       (q/stats queue)
                       (swap! events conj :settled)
                       (.complete answer nil)
                       (is (eventually (fn [] (= {[:delayed 1] 1} (states queue))))))))
    (is (= [[:delivered 0] [:timed 0] [:delivered 1] :settled [:timed 1]] @events))))

(deftest a-worker-that-is-closed-meanwhile-releases-its-next-job
  (doseq [aborted? [false true]
          :let     [queue (filled 3), answer (CompletableFuture.), seen (atom [])]]
    (intercepting (fn [{:keys [operation acks]} submit]
                    (cond-> (submit) (and (= :take operation) (= 1 acks)) (held-back answer)))
                  (fn []
                    (let [^Closeable workers (q/work! queue #(swap! seen conj @%) {:grace-ms (if aborted? 0 3600000)})
                          _                  (eventually #(= {[:held 1] 1, [:ready 0] 1} (states queue)))
                          closing            (future (.close workers))]
                      (if aborted?
                        (is (nil? (awaited closing)) "Closing needs no answer.")
                        (eventually #(stopping? workers)))
                      (.complete answer nil)
                      (is (nil? (awaited closing))))))
    (is (eventually #(= {[:ready 0] 2} (states queue))))
    (is (= [[0] []] [@seen (errors-of queue)]))))

(deftest a-stopping-worker-claims-nothing
  (let [queue (filled 2), began (promise), finish (promise), commands (atom [])
        ^Closeable workers (q/work! queue (fn [_] (deliver began true) @finish) {:grace-ms 3600000})]
    (awaited began)
    (intercepting (fn [command submit] (swap! commands conj (:operation command)) (submit))
                  #(let [closing (future (.close workers))]
                     (eventually (fn [] (stopping? workers)))
                     (deliver finish true)
                     (awaited closing)))
    (is (= [[:done] {[:ready 0] 1}] [@commands (states queue)]))))

(deftest a-lost-job-is-reported-and-spares-those-in-its-command
  (let [queue (filled 200), seen (atom []), settlement job/settlement]
    ;; Once a job is being settled, only the guard can notice its loss.
    (with-redefs [job/settlement (fn [job action]
                                   (let [begun (settlement job action)]
                                     (when (= [:job 100] (:id job))
                                       (q/cancel!! queue (:id job)))
                                     begun))]
      (with-open [_ (q/work! queue #(swap! seen conj @%) {:threads 16})]
        (is (eventually #(and (zero? (long (:count @queue))) (seq (errors-of queue)))))))
    (is (= [[:not-held [:job 100]]] (map (comp (juxt :cause :id) ex-data) (errors-of queue))))
    (is (= [(range 200) 199] [(sort @seen) (:completed (q/stats queue))]))))

(deftest a-failed-command-loses-no-acknowledgement-and-no-attempt
  (doseq [[error applied?] [[:raft/command-timeout true] [:raft/command-timeout false] [:raft/too-large false]
                            [:raft/overloaded false]]
          :let [queue (filled 3 {:attempts 1}), seen (atom []), failed? (atom false)]]
    (testing [error applied?]
      (intercepting (fn [{:keys [acks]} submit]
                      (if (and (= 1 acks) (compare-and-set! failed? false true))
                        (futures/then (if applied? (submit) (futures/done nil))
                                      (fn [_] (throw (ex-info "expected" {:error error}))))
                        (submit)))
                    #(with-open [_ (q/work! queue (fn [job] (swap! seen conj [@job (:attempt job)])))]
                       (is (eventually (fn [] (= 3 (:completed (q/stats queue))))))))
      (is (= [[[0 1] [1 1] [2 1]] []] [@seen (errors-of queue)])))))

(deftest a-backlog-is-not-watched
  (let [queue    (fresh), answer (CompletableFuture.), seen (atom [])
        {:keys [rt id]} (:inside queue)
        watched? #(some-> (active/lookup rt id) :state deref :watch)]
    (intercepting (fn [{:keys [acks]} submit] (cond-> (submit) (= 1 acks) (held-back answer)))
                  (fn []
                    (with-open [_ (q/work! queue #(swap! seen conj @%))]
                      (is (eventually watched?))
                      (q/put!! queue 0)
                      (is (eventually #(and (= [0] @seen) (not (watched?)))) "A poll covers the only consumer.")
                      (q/put!! queue 1)
                      (.complete answer nil)
                      (is (eventually #(and (= [0 1] @seen) (watched?))))
                      (q/put!! queue 2)
                      (is (eventually #(= [0 1 2] @seen))))))))
