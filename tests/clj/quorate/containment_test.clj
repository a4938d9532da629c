(ns quorate.containment-test
  "A partition's failure stays in that partition. Partition 1 is on \"c\" alone, and partition 2 on \"b\"."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.data :as d]
            [quorate.impl.codec.keys :as keys]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.kv.barriers :as barriers]
            [quorate.impl.node :as node]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- on [server] (qt/node qt/*cluster* server))

(use-fixtures :once
  (qt/cluster-fixture 3 (assoc support/config :replicas 1, :split-at [[:m]]))
  (fn [tests]
    (run! deref [(kv/move! (on "a") 1 ["c"]) (kv/move! (on "a") 2 ["b"])])
    (tests)))

(defn- connect ^Closeable [opts]
  (qt/client qt/*cluster* (assoc opts :servers ["a"])))

(def ^:private briefly {:timeout-ms 500})

(defn- stranded
  "Calls `f` while the transaction with `writes` is prepared in partition 2, and its decider is down. One of them
  writes the key `locked`."
  [writes locked f]
  (kv/put!! (on "a") [:a] 0)
  ;; The prepare is held back until the decider has died.
  (qt/partition! qt/*cluster* "b")
  (let [done (kv/txn! (on "a") {:then (cons [:put [:a] 1] writes)} {:timeout-ms (* 5 (long support/wait-ms))})]
    (failure (kv/get!! (on "a") locked {:timeout-ms 200}))
    (qt/kill! qt/*cluster* "c")
    (qt/heal! qt/*cluster*)
    (try
      (is (eventually #(some->> (failure (kv/get!! (on "a") locked briefly)) str (re-find #"held by a transaction"))))
      (f)
      (finally
        (qt/restart! qt/*cluster* "c")
        (awaited done)))))

(defn- lock-and-job! [store id]
  (let [queue (doto (q/queue store id) (q/put!! 1))]
    [@(locks/release! (awaited (locks/acquire! store id))) @(doto (awaited (q/take! queue)) q/done!!)]))

;; Every barrier in partition 2 used to wait for that transaction.
(deftest a-stuck-transaction-holds-up-only-its-own-keys
  (with-open [client             (connect {})
              patient            (connect {:catch-up :before-read})
              ;; The timeout would also apply to the first load.
              ^Closeable _       (d/map patient :stock)
              ^Closeable stock   (d/map patient :stock briefly)
              ^Closeable related (d/map patient :users)]
    (stranded
     [[:put [:stock 1] 1]] [:stock 1]
     (fn []
       (doseq [[id store] {:member (on "a"), :client client}]
         (with-open [^Closeable users (d/map store :users)]
           (kv/put!! (on "b") [:users id] 1)
           (.close ^Closeable (d/map store :visitors))
           (is (= [true 1] (lock-and-job! store id)))
           (is (= {} (with-open [^Closeable again (d/map store :visitors)] @again)) "a member loads it locally")
           (is (= 1 (id @users) (id (deref users support/wait-ms nil))))
           (is (= 1 (d/transact store {:consistency :linearizable} #(id @users))))
           (is (= :raft/unavailable (:error (failure (d/map store :stock briefly)))))))
       (testing "the barrier of a health check ignores even a transaction on its own key"
         (let [rt (:quorate.raft/runtime (on "a"))]
           (is (pos? (awaited (node/barrier! rt nil (barriers/scoped rt (keys/encode kv-op/typed-space [:stock 1])
                                                                     [])))))))
       (testing "with the option, also in a process that has those keys open"
         (is (= [true 1] (lock-and-job! patient :patient)))
         (is (= {:member 1, :client 1} @related))
         (is (= :raft/unavailable (:error (failure @stock)))))))
    (is (eventually #(nil? (failure @stock))))))

(deftest a-rerun-confirms-the-structures-that-only-it-reads
  (with-open [^Closeable choice (d/atom (on "a") [:y :choice] :near)
              ^Closeable far    (d/atom (on "a") [:z :far] 0)]
    (stranded
     [[:put [:z :far] 1]] [:z :far]
     (fn []
       (let [runs (atom 0)
             body #(if (= :near @choice)
                     (do @(future (kv/put!! (on "b") [:y :choice] :far)) (swap! runs inc))
                     (do (swap! runs inc) @far))]
         (is (= :raft/unavailable
                (:error (failure (d/transact (on "a") {:consistency :linearizable, :timeout-ms 3000} body)))))
         (is (= 2 @runs)))))))

(deftest with-the-option-reads-wait-for-a-dead-partition-instead-of-grants
  (with-open [client         (connect {:catch-up :before-read})
              ;; The timeout would also apply to the first load and write.
              ^Closeable _   (d/atom client [:b] 0)
              ^Closeable far (d/atom client [:b] 0 briefly)]
    (qt/kill! qt/*cluster* "c")
    (try
      (is (= 0 @far) "nothing was handed over yet")
      (is (= [true 1] (lock-and-job! client :option)))
      (is (= {:error :raft/unavailable, :partition 1} (select-keys (failure @far) [:error :partition])))
      (is (= :raft/unavailable (:error (failure (d/transact client {:consistency :local} #(deref far))))))
      (finally
        (qt/restart! qt/*cluster* "c")))
    (is (eventually #(nil? (failure @far))))))

(deftest a-large-scope-is-made-coarser-but-not-smaller
  (let [prefixes (mapv #(.getBytes (str "map " (mod % 7) " with a long name " %) "UTF-8") (range 5000))
        coarse   (mapv #(String. ^bytes % "UTF-8") (#'barriers/bounded prefixes))]
    (is (< 1 (count coarse) 500))
    (is (every? (fn [^bytes k] (some #(.startsWith (String. k "UTF-8") ^String %) coarse)) prefixes))))
