(ns quorate.visibility-test
  "In a partitioned store, a lock, job or log entry makes the writes that preceded it visible."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.data :as d]
            [quorate.impl.data.cut :as cut]
            [quorate.impl.data.visibility :as visibility]
            [quorate.impl.testing.network :as network]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- on [server] (qt/node qt/*cluster* server))

(use-fixtures :once
  (qt/cluster-fixture 3 (assoc support/config :replicas 1, :split-at [[:m]], :timeout-ms 3000))
  (fn [tests]
    (run! deref [(kv/move! (on "a") 1 ["a"]) (kv/move! (on "a") 2 ["b"])])
    (tests)))

(defn- lagging
  "Calls `f` while \"c\" follows the root group but hears nothing from partition 2."
  [f]
  (let [connected? network/connected?]
    (try
      (with-redefs [network/connected? #(and (not= #{"b" "c"} (hash-set %2 %3)) (connected? %1 %2 %3))]
        ;; Only "a" reaches both others, so it must lead again after any election.
        (let [over  (promise)
              guard (future (while (not (deref over 200 false))
                              (when (not= :leader (:role (raft/status (on "a"))))
                                (failure @(raft/transfer-leader! (on "a") "a" {:timeout-ms 2000})))))]
          (try (f) (finally (deliver over true) @guard))))
      (finally
        (qt/heal! qt/*cluster*)))))

(defn- receivers
  "Functions that return `(look)` as soon as they have received something with the name `id`."
  [store id look]
  (let [queue (q/queue store id), log (q/log store id)]
    {:lock     #(let [lock (doto (locks/lock store [id 1]) .lock)] (try (look) (finally (.unlock lock))))
     :permit   #(with-open [^Closeable _ (locks/acquire!! store [id 2] {:permits 2})] (look))
     :election #(let [seen (promise)] (with-open [_ (locks/lead! store [id 3] (fn [_] (deliver seen (look))))] @seen))
     :job      #(with-open [_ (q/take!! queue)] (look))
     ;; The reader already owns its lock, which would be a barrier too.
     :entry    (let [reader (doto (q/reader (doto log (q/append!! 0)) :reader) (->> (into [] (take 1))))]
                 #(with-open [reader reader] (first reader) (look)))}))

;; A lock's new holder used to read a map that lacked its predecessor's writes.
(deftest open-structures-catch-up-first
  (with-open [client (qt/client qt/*cluster* {:servers ["c"]})]
    (doseq [[id store] {:member (on "c"), :client client}]
      (with-open [^Closeable stock (d/map store :stock)]
        (let [waiting (receivers store id #(get @stock id))
              seen    (lagging (fn []
                                 (kv/put!! (on "a") [:stock id] 1)
                                 (q/put!! (q/queue (on "a") id) 1)
                                 (q/append!! (q/log (on "a") id) 1)
                                 (let [seen (update-vals waiting future-call)]
                                   ;; Time to get it wrong; the right result does not depend on it.
                                   (run! #(deref % 200 nil) (vals seen))
                                   seen)))]
          (is (= {:lock 1, :permit 1, :election 1, :job 1, :entry 1} (update-vals seen awaited)) id))))))

(deftest only-open-structures-wait-for-their-partition
  (with-open [^Closeable near (d/atom (on "c") [:a] 1)
              ^Closeable far  (d/atom (on "c") [:z] 1)]
    (with-redefs [visibility/timeout-ms 1000]
      (lagging
       (fn []
         (let [queue   (doto (q/queue (on "a") :stuck) (q/put!! 1))
               taking  (q/take! (q/queue (on "c") :stuck))
               first!  (locks/acquire!! (on "a") :stuck)
               locking (locks/acquire! (on "c") :stuck)]
           (testing "a process that cannot catch up lets others pass"
             (is (eventually #(seq (:waiters (locks/info (on "a") :stuck)))))
             @(locks/release! first!)
             @(locks/release! (locks/acquire!! (on "a") :stuck))
             (is (= 1 (:attempt (doto (q/take!! queue) q/done!!))))
             (is (not-any? future-done? [taking locking])))
           (.close far)
           (q/put!! queue 2)
           (is (= [true 2 1] [@(locks/release! (awaited locking)) @(doto (awaited taking) q/done!!) @near]))))))))

(deftest local-reads-catch-up-too
  (with-open [cluster (clusters/start 3 (assoc support/config :replicas 3))]
    (binding [qt/*cluster* cluster]
      (kv/move!! (on "a") 1 ["b" "a" "c"])
      (kv/put!! (on "c") :n 1)
      (is (= 2 (awaited (lagging (fn []
                                   (kv/put!! (on "a") :n 2)
                                   (with-open [^Closeable _ (locks/acquire!! (on "c") :n)]
                                     (doto (future (:value (kv/get!! (on "c") :n {:consistency :local})))
                                       (deref 500 nil)))))))))))

(deftest half-a-transaction-never-decides-a-result
  (with-open [^Closeable left  (d/atom (on "c") [:a :half] 0)
              ^Closeable right (d/atom (on "c") [:z :half] 0)]
    (let [runs    (atom 0)
          sum     #(let [n (+ @left @right)] (swap! runs inc) n)
          bodies  [sum #(do (assert (zero? (sum))) 0) #(if (zero? (sum)) 0 (throw (ex-info "Torn." {})))]
          results (lagging (fn []
                             (kv/txn!! (on "a") {:then [[:put [:a :half] 5] [:put [:z :half] -5]]})
                             (is (= [5 0] [(d/wait-for left #{5} support/wait-ms nil) @right]))
                             (let [results (mapv #(future (d/transact (on "c") nil %)) bodies)]
                               (is (eventually #(= 3 @runs)))
                               results)))]
      (is (= [0 0 0] (mapv awaited results)))
      (is (= 0 (:sum (failure (d/dosync (on "c") (throw (ex-info "Genuine." {:sum (sum)}))))))))))

(deftest a-reader-finishes-although-every-attempt-is-overtaken
  (with-open [client           (qt/client qt/*cluster*)
              ^Closeable left  (d/map client :busy)
              ^Closeable right (d/atom client [:z :busy] 0)]
    (let [writer (on "a")]
      (is (= 0 (d/dosync client
                 @(future (kv/txn!! writer {:then [[:add [:busy 1] 1] [:add [:z :busy] -1]]}))
                 (reduce + @right (vals @left))))))))

(deftest a-retry-does-not-mix-its-cut-with-newer-data-of-the-same-partition
  (with-open [^Closeable left  (d/atom (on "a") [:a :mixed] 0)
              ^Closeable right (d/atom (on "a") [:b :mixed] 0)
              ^Closeable far   (d/atom (on "a") [:z :mixed] 0)]
    (let [store     (on "a")
          take!     cut/take!
          runs      (atom 0)
          transfer! #(do (kv/txn!! store {:then [[:add [:a :mixed] 1] [:add [:b :mixed] -1]]})
                         (deref right support/wait-ms nil))]
      (with-redefs [cut/take! (fn [& args] (let [states (apply take! args)] (transfer!) states))]
        (is (= 0 (d/dosync store
                   (if (= 1 (swap! runs inc))
                     (do @(future (transfer!)) [@left @far])
                     (+ @left @right)))))))))
