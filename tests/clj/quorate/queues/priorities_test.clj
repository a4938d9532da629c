(ns quorate.queues.priorities-test
  "Consumers of several queues, and consumers of queues that are paused, limited or ordered."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.impl.queues.storage.ops :as ops]
            [quorate.impl.queues.workers.registry :as registry]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited errors-of fresh listed wait-ms]]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(use-fixtures :once support/fixture)

(defn- fill! [queue values]
  (run! deref (mapv #(q/put! queue %) values))
  queue)

(defn- with-claims
  "Calls `f` with an atom of the number of claims by queue name."
  [f]
  (let [claims (atom {}), claim ops/claim]
    (with-redefs [ops/claim (fn [queue n] (swap! claims update (:name queue) (fnil inc 0)) (claim queue n))]
      (f claims))))

(defn- stops-changing? [counts]
  (eventually #(let [before @counts] (Thread/sleep 700) (= before @counts))))

(defn- listed-threads [queue]
  (map :threads (:processes (registry/processes (:inside queue)))))

(deftest strict-order-holds-under-a-backlog
  (let [high (fill! (fresh) (repeat 20 :high)), low (fill! (fresh) (cons :trigger (repeat 5 :low))), seen (atom [])]
    (with-open [_ (q/work! [high low] (fn [job]
                                        (when (= :trigger @job)
                                          (fill! high [:late :late])
                                          (q/jobs high))
                                        (swap! seen conj @job)))]
      (is (eventually #(= 28 (count @seen))))
      (is (= (concat (repeat 20 :high) [:trigger :late :late] (repeat 5 :low)) @seen)))))

(deftest weights-hold-under-a-backlog
  (let [a (fill! (fresh) (repeat 400 :a)), b (fill! (fresh) (repeat 400 :b)), seen (atom [])]
    (with-open [_ (q/work! [(fresh) a b] #(swap! seen conj @%) {:threads 8, :weights [5 3 1]})]
      (is (eventually #(= 800 (count @seen))))
      ;; Six standard deviations.
      (is (< 248 (:a (frequencies (take 400 @seen))) 352)))))

(deftest a-pool-holds-one-job-per-thread-and-works-on-each-queue
  (let [queues (vec (repeatedly 3 fresh)), running (atom 0), finish (promise)]
    (with-claims
      (fn [claims]
        (with-open [_ (q/work! queues (fn [_] (swap! running inc) @finish) {:threads 4})]
          (is (eventually #(= [[4] [4] [4]] (map listed-threads queues))))
          (is (stops-changing? claims) "An idle pool does not poll.")
          (run! #(fill! % (range 5)) (reverse queues))
          (is (eventually #(= 4 @running)))
          (is (stops-changing? claims))
          (is (= 4 (reduce + (map (comp :held deref) queues))))
          (deliver finish true)
          (is (eventually #(= 15 @running))))))
    (is (eventually #(empty? (mapcat listed-threads queues))))))

(deftest a-stopped-queue-neither-stalls-a-pool-nor-makes-it-spin
  (doseq [cause [:paused :saturated]
          :let  [high (fill! (fresh (when (= :saturated cause) {:concurrency 1})) (repeat 4 :high))
                 low  (fill! (fresh) (repeat 30 :low))
                 job  (if (= :paused cause) (q/pause!! high) (support/next-job high))
                 seen (atom [])]]
    (with-claims
      (fn [claims]
        (with-open [_ (q/work! [high low] #(swap! seen conj @%) {:threads 2})]
          (is (eventually #(= (repeat 30 :low) @seen)))
          (is (stops-changing? claims))
          (is (< (@claims (:name high)) 10))
          (if (= :paused cause) (q/resume!! high) (q/release!! job))
          (is (eventually #(= 34 (count @seen)))))))))

(deftest resuming-a-queue-wakes-every-thread
  (doseq [source [identity #(vector (fresh) %)]
          :let   [queue (fill! (doto (fresh) q/pause!!) (range 6)), running (atom 0), finish (promise)]]
    (with-claims
      (fn [claims]
        (with-open [_ (q/work! (source queue) (fn [_] (swap! running inc) @finish) {:threads 6})]
          (is (stops-changing? claims))
          (is (zero? @running))
          (q/resume!! queue)
          (is (eventually #(= 6 @running)))
          (deliver finish true))))))

(deftest pools-of-several-processes-share-a-limit-and-keep-keys-in-order
  (let [queue   (fresh {:concurrency 2, :retry-ms 1})
        ids     (mapv #(q/put!! queue % {:key (mod % 3)}) (range 30))
        running (atom 0), peak (atom 0), seen (atom [])
        handle  (fn [job]
                  (swap! peak max (swap! running inc))
                  (Thread/sleep 5)
                  (swap! running dec)
                  (if (and (= 4 @job) (= 1 (:attempt job)))
                    (q/retry!! job)
                    (swap! seen conj [@job (:id job)])))]
    (with-open [^java.io.Closeable client (qt/client qt/*cluster*)
                _ (q/work! [(fresh) queue] handle {:threads 3})
                _ (q/work! (q/queue client (:name queue)) handle {:threads 3})]
      (is (eventually #(= 30 (count @seen)))))
    (is (<= @peak 2))
    (is (= (group-by #(mod (first %) 3) (map-indexed vector ids)) (group-by #(mod (first %) 3) @seen)))))

(deftest taking-from-several-queues
  (let [high (fresh), low (fresh), rt (:rt (:inside high))
        next-job (fn [ms] (when-let [job (q/take!! [high low] {:timeout-ms ms})]
                            (q/done!! job)
                            [(q/queue-name job) @job]))]
    (is (nil? (next-job 1)))
    (q/put!! low 1)
    (q/put!! high 2)
    (is (= [[(:name high) 2] [(:name low) 1] nil] (mapv next-job [1 1 50])))
    (q/put!! low 3 {:delay-ms 200})
    (is (= [(:name low) 3] (next-job wait-ms)))
    (future-cancel (q/take! [high low]))
    (q/put!! high 4)
    (is (= 1 (:attempt (doto (support/next-job high) q/done!!))) "A cancelled take uses no attempt.")
    (is (eventually #(empty? @(:queues rt))) "Nothing is left behind.")))

(deftest closing-the-store-ends-a-wait-for-several-queues
  (let [^java.io.Closeable client (qt/client qt/*cluster*)]
    (with-claims
      (fn [claims]
        (let [taking (q/take! [(q/queue client "none") (q/queue client "neither")])]
          (is (stops-changing? claims))
          (.close client)
          (is (= :raft/shutdown (try (awaited taking) (catch clojure.lang.ExceptionInfo e (:error (ex-data e)))))))))))

(deftest a-handler-postpones-its-job-without-using-an-attempt
  (doseq [release! [q/release! q/release!!]
          :let     [queue (fill! (fresh {:attempts 1}) [:job]), attempts (atom [])]]
    (with-open [_ (q/work! queue #(release! % {:delay-ms (if (next (swap! attempts conj (:attempt %))) 600000 20)}))]
      (is (eventually #(and (= [1 1] @attempts) (= [:delayed] (listed queue :state))))))
    (is (= [[:delayed 0]] (listed queue (juxt :state :attempts))))
    (is (empty? (errors-of queue)))))
