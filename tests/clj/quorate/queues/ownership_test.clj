(ns quorate.queues.ownership-test
  "What happens to jobs and workers in timeouts, cancellations, shutdowns, crashes and outages."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [client? error-of eventually]]
            [quorate.data :as d]
            [quorate.impl.data.change :as change]
            [quorate.impl.futures :as futures]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of fresh listed next-job store]]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- hanging
  "A handler that delivers `began`, and once it is interrupted, delivers `held` and returns normally."
  [began held]
  (fn [job]
    (try
      (deliver began true)
      @(promise)
      (catch InterruptedException _ (deliver held (q/held? job))))))

(defn- causes [queue]
  (map (comp :cause ex-data) (errors-of queue)))

(defn- intercepting
  "Calls `body` while every command's future passes through `(f operation future)`."
  [f body]
  (let [send! change/send!]
    (with-redefs [change/send! (fn [rt operation & more] (f operation (apply send! rt operation more)))]
      (body))))

(deftest put-take-and-done-are-three-commands
  (let [queue    (fresh {:limit {:count 10}})
        commands (atom [])]
    (intercepting (fn [operation answer] (swap! commands conj operation) answer)
                  #(dotimes [n 20]
                     (q/put!! (q/queue (store) (:name queue) {:limit {:count 10}}) n)
                     (q/done!! (q/take!! queue))))
    (is (= {:append 20, :take 20, :done 20} (frequencies @commands)))))

(deftest a-take-with-an-unknown-result-strands-nothing
  (let [queue (doto (fresh) (q/put!! :kept) (q/put!! :claimed))
        kept  (next-job queue)
        lost? (atom false)
        job   (intercepting (fn [operation answer]
                              (if (and (= :take operation) (compare-and-set! lost? false true))
                                (futures/then answer (fn [_] (throw (ex-info "" {:error :raft/command-timeout}))))
                                answer))
                            #(next-job queue))]
    (is (= [true :claimed 1] [@lost? (some-> job deref) (:attempt job)]))
    (is (true? (q/done!! kept)))))

(deftest a-visibility-timeout-interrupts-reports-and-backs-off
  (let [queue (doto (fresh {:retry-ms 3600000}) (q/put!! :hangs) (q/put!! :also))]
    (with-open [_ (q/work! queue (fn [_] @(promise)) {:within-ms 200, :grace-ms 0})]
      (is (eventually #(= [[:delayed 1] [:delayed 1]] (listed queue (juxt :state :attempts)))))
      (is (eventually #(= [:timeout :timeout] (causes queue)))))))

(deftest a-job-that-ignores-interrupts-cannot-take-all-threads
  (let [queue (doto (fresh {:attempts 5, :retry-ms 1}) (q/put!! :hangs))
        end   (java.util.concurrent.CompletableFuture.)
        runs  (atom 0)]
    (with-open [_ (q/work! queue (fn [_] (swap! runs inc) (.join end)) {:within-ms 100, :threads 4})]
      (is (eventually #(or (< 2 (long @runs)) (= 1 (:dead @queue)))))
      (.complete end nil))
    (is (<= (long @runs) 2))))

(deftest a-handler-that-returns-because-the-session-is-in-doubt-has-not-succeeded
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))
        held  (atom [])]
    (with-open [_ (q/work! queue #(swap! held conj (if (empty? @held)
                                                     (with-redefs [coordination/alive? (constantly false)] (q/held? %))
                                                     (q/held? %))))]
      (is (eventually #(empty? (listed queue)))))
    (is (= [false true] @held))))

(deftest cancelling-or-deleting-interrupts-the-worker
  (doseq [revoke! [#(q/cancel!! % :k) q/delete!!]]
    (let [queue             (doto (fresh) (q/put!! :hangs {:id :k}))
          [began held next] (repeatedly promise)]
      (with-open [_ (q/work! queue #(if (= :hangs @%) ((hanging began held) %) (deliver next (Thread/interrupted))))]
        (awaited began)
        (revoke! queue)
        (is (false? (awaited held)))
        (q/put!! queue :next)
        (is (false? (awaited next)))
        (is (eventually #(= [:revoked] (causes queue))))))))

(deftest a-slow-commit-is-not-mistaken-for-a-lost-job
  (let [queue  (doto (fresh) (q/put!! :job))
        shared (store)
        result (promise)]
    (intercepting (fn [operation answer]
                    (when (= :dosync operation)
                      @answer
                      (Thread/sleep 700))
                    answer)
                  (fn []
                    (with-open [_ (q/work! queue #(deliver result (try (d/dosync shared (q/done! %) :committed)
                                                                       (catch InterruptedException e e))))]
                      (is (= :committed (awaited result))))))))

(deftest a-loss-is-noticed-after-an-aborted-transaction
  (let [queue (doto (fresh) (q/put!! :job {:id :k}))
        job   (next-job queue)]
    (is (= :abort (error-of (d/dosync (store) (q/done! job) (throw (ex-info "" {:error :abort}))))))
    (q/cancel!! queue :k)
    (is (eventually #(not (q/held? job))))))

(deftest a-failed-fenced-write-does-not-turn-into-an-acknowledgement
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :job))
        grant (l/acquire!! (store) (:name queue))]
    @(l/release! grant)
    (with-open [_ (q/work! queue #(error-of (q/done!! % {:while grant})))]
      (is (eventually #(empty? (listed queue)))))
    (is (= 1 (:dead @queue)))))

(deftest handlers-can-close-their-own-workers
  (let [workers (promise)
        running (java.util.concurrent.Phaser. 2)
        closed  [(promise) (promise)]]
    (deliver workers (q/work! (doto (fresh) (q/put!! 0) (q/put!! 1))
                              (fn [job]
                                (with-open [^java.io.Closeable _ @workers]
                                  (.arriveAndAwaitAdvance running))
                                (deliver (closed @job) true))
                              {:threads 2, :grace-ms 0}))
    (is (= [true true] (map awaited closed)))
    (.close ^java.io.Closeable @workers)))

(deftest a-rejected-take-needs-no-recovery
  (let [queue    (doto (fresh) (q/put!! :job))
        send!    change/send!
        commands (atom [])]
    (with-redefs [change/send! (fn [rt operation & more]
                                 (if (= [:take] (swap! commands conj operation))
                                   (throw (ex-info "" {:error :raft/overloaded}))
                                   (apply send! rt operation more)))]
      (q/done!! (next-job queue)))
    (is (= [:take :take :done] @commands))))

(deftest closing-workers-refunds-the-attempt
  (let [queue (doto (fresh {:attempts 1}) (q/put!! :long))]
    (dotimes [_ 2]
      (let [[began held] (repeatedly promise)]
        (with-open [_ (q/work! queue #(with-open [^java.io.Closeable job %] ((hanging began held) job)) {:grace-ms 0})]
          (is (true? (awaited began))))
        (is (false? (awaited held)))))
    (is (eventually #(= [[:ready 0]] (listed queue (juxt :state :attempts)))))
    (is (empty? (errors-of queue)))))

(deftest closing-the-store-refunds-attempts-and-honours-the-grace-period
  (let [[manual hung slow :as queues] (repeatedly 3 #(doto (fresh {:attempts 1}) (q/put!! :job)))
        [began held slow-began]       (repeatedly promise)]
    (next-job manual)
    (q/work! hung (hanging began held))
    (q/work! slow (fn [_] (deliver slow-began true) @held (Thread/sleep 100)) {:grace-ms Long/MAX_VALUE})
    (run! awaited [began slow-began])
    (qt/restart! qt/*cluster* "a")
    (is (= [[0] [0] []] (map #(listed (q/queue (store) (:name %)) :attempts) queues)))))

(deftest detached-workers-delay-neither-their-own-closing-nor-that-of-the-store
  (let [queue   (doto (fresh) (q/put!! :job))
        began   (promise)
        finish  (java.util.concurrent.CompletableFuture.)
        workers (q/work! queue (fn [_] (deliver began true) (.join finish))
                         {:grace-ms Long/MAX_VALUE, :detach-on-close? true})]
    (awaited began)
    (try
      (is (= :closed (awaited (future (.close ^java.io.Closeable workers)
                                      (qt/restart! qt/*cluster* "a")
                                      :closed))))
      (finally (.complete finish nil)))))

(deftest detached-workers-are-still-interrupted-after-the-grace-period
  (let [queue        (doto (fresh {:attempts 1}) (q/put!! :long))
        [began held] (repeatedly promise)]
    (with-open [_ (q/work! queue (hanging began held) {:grace-ms 0, :detach-on-close? true})]
      (is (true? (awaited began))))
    (is (false? (awaited held)))
    (is (eventually #(= [[:ready 0]] (listed queue (juxt :state :attempts)))))))

(deftest a-handler-that-closes-its-detached-workers-is-not-interrupted
  (let [[workers began held ended] (repeatedly promise)
        close! (fn [_]
                 (deliver ended (try @began
                                     (.close ^java.io.Closeable @workers)
                                     @held
                                     (Thread/sleep 100)
                                     :finished
                                     (catch InterruptedException _ :interrupted))))]
    (deliver workers (q/work! (doto (fresh) (q/put!! :closes) (q/put!! :hangs))
                              #((if (= :closes @%) close! (hanging began held)) %)
                              {:threads 2, :grace-ms 0, :detach-on-close? true}))
    (is (= :finished (awaited ended)))))

(deftest a-poison-job-spares-its-neighbours
  (let [queue-name (:name (fresh {:attempts 2}))
        queue      #(q/queue (store) queue-name)
        crash!     (fn []
                     (qt/kill! qt/*cluster* "a")
                     (qt/restart! qt/*cluster* "a")
                     (is (eventually #(not-any? #{:held} (listed (queue) :state)))))]
    (run! #(q/put!! (queue) %) [:poison :a :b])
    (dotimes [_ 3] (next-job (queue)))
    (crash!)
    (is (= [:poison nil] [@(next-job (queue)) (q/take!! (queue) {:timeout-ms 1})]))
    (crash!)
    (with-open [_ (q/work! (queue) deref {:threads 3})]
      (is (eventually #(empty? (listed (queue))))))
    (is (= [[:poison 2]] (map (juxt :job :attempts) (listed (q/dead-letters (queue))))))))

(deftest an-outage-does-not-fail-a-job-that-succeeded
  (with-open [cluster (clusters/start 3 support/config)]
    (let [store  (qt/node cluster "a")
          queue  (q/queue store (random-uuid) {:attempts 1})
          send!  change/send!
          runs   (atom [])
          outage (promise)]
      (run! #(q/put!! queue %) [:returns :acks :commits])
      (with-open [_ (q/work! queue
                             (fn [job]
                               (when (<= (count (swap! runs conj @job)) 3)
                                 @outage
                                 (case @job
                                   :returns nil
                                   :acks    (q/done!! job)
                                   :commits (with-open [^java.io.Closeable job job]
                                              (d/dosync [store {:timeout-ms 500}] (q/done! job))))))
                             {:threads 3})]
        (is (eventually #(= 3 (count @runs))))
        (qt/partition! cluster "a" "b" "c")
        (is (eventually #(error-of (kv/get!! store :k {:timeout-ms 1000}))))
        ;; Commands time out quickly only while none can succeed.
        (with-redefs [change/send! (fn [rt operation guards writes _] (send! rt operation guards writes 100))]
          (deliver outage true)
          (is (eventually #(= 2 (count (errors-of queue))))))
        (testing "and only the first reopening waits for the cluster"
          (is (eventually #(nil? (:leader (raft/status store)))))
          (let [reopen #(q/queue store (:name queue) {:attempts 1, :timeout-ms %})]
            (if (client? store)
              (is (= :raft/unavailable (error-of (reopen 2000))) "a client has no replica to fall back on")
              (do (reopen 2000)
                  (is (= (:name queue) (:name (awaited (future (reopen 600000))))))))))
        (qt/heal! cluster)
        (is (eventually #(empty? (listed queue)))))
      (is (= {:returns 1, :acks 1} (dissoc (frequencies @runs) :commits)))
      (is (= [] (listed (q/dead-letters queue)))))))

(deftest a-worker-that-is-cut-off-stops
  (with-open [cluster (clusters/start 3 (assoc support/config :session-ms 10000))]
    (let [store        (qt/node cluster "a")
          queue        (doto (q/queue store (random-uuid) {:limit {:count 1}, :attempts 99}) (q/put!! :job))
          waiters      [(q/put! queue :parked {:timeout-ms 600000}) (q/take! (q/queue store :empty))]
          [began held] (repeatedly promise)]
      (q/work! queue (hanging began held) {:grace-ms 0})
      (awaited began)
      (qt/partition! cluster "a")
      (is (false? (awaited held)))
      (is (eventually #(some #{:session} (causes queue))))
      (is (= :job @(next-job (q/queue (qt/node cluster "b") (:name queue)))))
      (testing "and closing without a majority releases every waiter"
        (kv/close store)
        (is (= [:raft/shutdown :raft/shutdown] (map #(error-of (awaited %)) waiters)))))))
