(ns quorate.queues.control-cluster-test
  "Job control across processes, partitions and narrow tokens."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.impl.queues.consuming.leases :as leases]
            [quorate.queues :as q]
            [quorate.queues.support :as support :refer [awaited listed next-job]]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private config (assoc support/config :session-ms 300000))

(defn- poll [queue]
  (q/take!! queue {:timeout-ms 1}))

(defn- waiting-takes
  "A take on each of `queues`, after its process has found that nothing may be delivered."
  [queues]
  (let [takes (mapv q/take! queues)]
    (is (every? nil? (mapv poll queues)))
    (is (not-any? realized? takes))
    takes))

(deftest consumers-wake-in-every-process
  (with-open [cluster (clusters/start 3 config)]
    (let [[a b c] (map #(qt/node cluster %) (qt/servers cluster))
          client  (qt/client cluster {:this-server "worker-1", :servers ["c"]})
          queue   (q/queue a :mail {:concurrency 3})
          others  (mapv #(q/queue % :mail) [b c client])]
      (q/pause!! queue)
      (dotimes [n 12] (q/put!! queue n))
      (let [take-after (fn [wake!]
                         (let [takes (waiting-takes others)]
                           (wake!)
                           (mapv awaited takes)))
            resumed    (take-after #(q/resume!! queue))]
        (is (= #{0 1 2} (set (map deref resumed))))
        (is (= ["b" "c" "worker-1"] (map #(:holder (q/job queue (:id %))) resumed)))
        (is (= #{3 4 5} (set (map deref (take-after #(q/configure!! queue {:concurrency 6}))))))
        (is (= #{6 7 8} (set (map deref (take-after #(run! (fn [job] (q/cancel!! queue (:id job))) resumed))))))
        (is (= #{9 10 11} (set (map deref (take-after #(q/configure!! queue {:concurrency nil}))))))))))

(deftest a-crash-keeps-the-order-and-is-shown
  (with-open [cluster (clusters/start 3 config)]
    (let [queue #(q/queue (qt/node cluster %) :mail)
          id    (q/put!! (queue "a") :first {:key :k})]
      (q/put!! (queue "a") :second {:key :k})
      (next-job (queue "b"))
      (qt/kill! cluster "b")
      (qt/restart! cluster "b")
      (is (eventually #(:crashed? (q/job (queue "a") id))))
      (is (re-find #"exited" (:error (q/job (queue "a") id))))
      (let [job (next-job (queue "c"))]
        (is (= [:first 2 nil] [@job (:attempt job) (poll (queue "a"))]))
        (is (= ["c" true] ((juxt :holder :crashed?) (q/job (queue "a") id))))
        (q/retry!! job {:delay-ms 3600000})
        (is (nil? (:crashed? (q/job (queue "a") id))))))))

(defn- exercise
  "`admin`, `producer` and `consumer` are stores."
  [admin producer consumer]
  (let [[queue in out] (mapv #(q/queue % :mail {:concurrency 1}) [admin producer consumer])
        _   (q/put!! in :a {:id :x, :key :k})
        b   (q/put!! in :b {:key :k})
        _   (q/put!! in :c)
        job (next-job out)]
    (is (= :successor (:status (q/offer!! in :d {:id :x, :successor? true}))))
    (is (nil? (poll out)))
    (is (= [[:a :held true (:name (raft/status consumer))] [:b :blocked nil nil]]
           (map (juxt :value :state :successor? :holder) (:jobs (q/jobs out {:key :k})))))
    (is (= [1 1 1 1] ((juxt :ready :held :blocked :successors) (q/stats out))))
    (q/dead!! job "why")
    (is (= :ready (:state (q/job out b))))
    (q/release!! (next-job out) {:delay-ms 3600000})
    (q/pause!! queue)
    (is (nil? (poll out)))
    (q/resume!! queue)
    (q/cancel!! queue :x)
    (is (= 1 (q/retry-dead!! queue)))
    (is (= [[:c :delayed] [:b :ready] [:a :blocked]] (listed out (juxt :value :state))))
    (testing "the options of a handle that creates the queue again"
      (doto queue q/delete!! (q/put!! 1) (q/put!! 2))
      (is (= [1 nil] [@(next-job out) (poll out)])))))

(deftest job-control-works-with-partitions
  (with-open [cluster (qt/cluster 1 (assoc config :replicas 1, :split-at [:m [:m]]))]
    (let [store (qt/node cluster "a")]
      (exercise store store store))))

(deftest job-control-works-with-narrow-tokens
  (let [roles [:administer-queues :produce-queues :consume-queues]
        token #(str "the-token-that-has-" (name %))]
    (with-open [cluster (qt/cluster 1 (assoc config :clients {:tokens (for [role roles]
                                                                        {:token (token role), role [:mail]})}))]
      (let [[admin & others] (mapv #(qt/client cluster {:token (token %)}) roles)]
        (apply exercise admin others)
        (doseq [client others, :let [queue (q/queue client :mail)]]
          (is (= [:raft/denied :raft/denied]
                 [(error-of (q/pause!! queue)) (error-of (q/configure!! queue {:concurrency 2}))])))))))

(deftest a-lease-shows-its-holder
  (with-open [cluster (qt/cluster 1 config)]
    (let [queue (doto (q/queue (qt/node cluster "a") :mail) (q/put!! 1) (q/put!! 2))]
      (awaited (leases/lease! (next-job queue) 3600000 nil))
      (awaited (leases/lease! (next-job queue) 3600000 "python-1"))
      (is (= [["a" nil] ["python-1" nil]] (listed queue (juxt :holder :crashed?)))))))

(defn- bury-a-large-job-and-a-small-one! [queue]
  (doseq [job [(byte-array (- (* 8 1024 1024) 100)) :small]]
    (q/put!! queue job)
    (q/dead!! (next-job queue) "why")))

(deftest the-largest-job-can-be-retried
  (with-open [cluster (qt/cluster 1 config)]
    (let [queue (doto (q/queue (qt/node cluster "a") :mail) bury-a-large-job-and-a-small-one!)]
      (is (= [2 0] [(q/retry-dead!! queue) (:dead @queue)])))))
