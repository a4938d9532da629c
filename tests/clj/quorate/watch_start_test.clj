(ns quorate.watch-start-test
  "Where a new watch starts. It used to replay whatever its process had not yet heard of."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.connect.support :refer [awaited config]]
            [quorate.data :as d]
            [quorate.impl.kv.watch-start :as start]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring.servers :refer [ask server]]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private forever-ms 600000)

(defmacro ^:private patiently
  "Lifts the bound on the wait, so that a slow machine does not look like an outage."
  [& body]
  `(with-redefs [start/wait-ms forever-ms, start/read-ms forever-ms] ~@body))

(defn- watched
  "Starts a watch, and returns an atom of the values that it gets."
  [store k opts]
  (let [seen (atom [])]
    (kv/watch! store k opts #(swap! seen conj (:value % (:type %))))
    seen))

(defn- until-new
  "The values in `seen`, once `n` of them are :new."
  [seen n]
  (eventually #(<= n (count (filter #{:new} @seen))))
  @seen)

(deftest a-new-watch-gets-every-later-write-and-no-earlier-one
  (doseq [layout [{} {:replicas 2, :split-at [[:wide 5]]}]]
    (with-open [cluster (clusters/start 3 (merge config layout))]
      (let [leader   (qt/until-leader cluster)
            follower (first (remove #{leader} (qt/servers cluster)))
            writer   (qt/node cluster leader)
            put!     (fn [value] (kv/txn!! writer {:then [[:put [:wide 1] value] [:put [:wide 9] value]]}))]
        (patiently
         (doseq [store       [(qt/node cluster follower) (qt/client cluster)]
                 [k opts n]  [[[:wide 9] nil 1] [[:wide] {:prefix? true} 2]]
                 _           (range 5)]
           (put! :old)
           (let [seen (watched store k opts)]
             (put! :new)
             (is (= (repeat n :new) (until-new seen n)) (pr-str layout store k))))
         (testing "HTTP"
           (let [http (server (qt/node cluster follower))
                 raw  (kv/raw writer)]
             (dotimes [_ 5]
               (let [{:keys [revision]} (kv/txn!! raw {:then [[:put "k" (byte-array 1)]]})]
                 (is (= (str revision) (re-find #"\d+" (:text (ask http :get "/_changes?prefix=k"))))))))))))))

(deftest a-lagging-member-catches-up-first-but-its-refs-keep-their-chain
  (with-open [cluster (clusters/start 3 (assoc config :timeout-ms 3000))]
    (let [leader   (qt/until-leader cluster)
          follower (first (remove #{leader} (qt/servers cluster)))
          [writer store] (map #(qt/node cluster %) [leader follower])
          ref      (d/atom store :k :first)
          pair     (promise)]
      (qt/pause! cluster follower)
      (kv/put!! writer :k :old)
      (is (= :first @ref))
      (add-watch ref :w #(deliver pair [%3 %4]))
      (with-open [feed (d/changes ref)]
        (patiently
         (let [seen (future (watched store :k nil))]
           (is (= :waiting (deref seen 200 :waiting)))
           (qt/resume! cluster follower)
           (awaited seen)
           (kv/put!! writer :k :new)
           (is (= [:new] (until-new @seen 1)))))
        (testing "otherwise a program that had read :first would never hear of :old"
          (is (= [:first :old] (awaited pair) (first feed))))))))

(deftest a-watch-needs-no-quorum-and-an-outage-delays-only-the-first
  (doseq [layout [{} {:replicas 3, :split-at ["m"]}]]
    (with-open [cluster (clusters/start 3 (merge config layout {:error-fn identity}))]
      (let [[writer member] (map #(qt/node cluster %) ["a" "c"])
            client          (qt/client cluster {:servers ["c"]})]
        (kv/put!! member "z" :first)
        (qt/partition! cluster "c")
        (let [seen (with-redefs [start/wait-ms 100, start/read-ms forever-ms]
                     (mapv #(watched % "z" nil) [member client]))
              more (patiently (awaited (future (mapv #(watched % "z" nil) [member client]))))]
          (is (vector? more))
          (kv/put!! writer "z" :new)
          (qt/heal! cluster)
          (doseq [values (concat seen more)]
            (is (= :new (peek (until-new values 1))))))))))

(deftest without-a-leader-a-watch-starts-at-once
  (with-open [cluster (clusters/start 2 {:error-fn identity})]
    (let [stores [(qt/node cluster "a") (qt/client cluster {:servers ["b"]})]]
      (qt/kill! cluster "b")
      (doseq [store stores]
        (is (eventually #(nil? (:leader (raft/status store)))))
        (is (eventually #(nil? (:leader @(:leadership (:quorate.raft/runtime store))))))
        (is (int? (patiently (awaited (future (kv/watch! store :k nil identity))))))))))

(deftest any-thread-can-start-watches
  ;; If each watch waited for a heartbeat, as a partition's barrier does, 1,000 would exceed the patience of `awaited`.
  (with-open [cluster (qt/cluster 1 (assoc config :replicas 1, :split-at ["m"], :heartbeat-ms 400))]
    (patiently
     (doseq [store [(qt/node cluster "a") (qt/client cluster)]
             :let  [start! #(kv/watch! store "z" nil identity)]]
       (testing "in a callback"
         (is (int? (awaited (.thenApply ^java.util.concurrent.CompletableFuture (kv/put! store "a" 1)
                                        (reify java.util.function.Function (apply [_ _] (start!))))))))
       (testing "in a watch"
         (let [inner (promise)]
           (kv/watch! store "b" nil (fn [_] (deliver inner (start!))))
           (kv/put!! store "b" 1)
           (is (int? (awaited inner)))))
       (testing "when interrupted"
         (is (= [true true] (awaited (future (.interrupt (Thread/currentThread))
                                             [(int? (start!)) (Thread/interrupted)])))))
       (testing "many in a row"
         (is (= 1000 (awaited (future (count (repeatedly 1000 start!)))))))))))
