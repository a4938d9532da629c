(ns quorate.client-rights-test
  "A grant to one lock, queue, log or structure suffices for its whole API through a client, and reaches nothing else."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.queues :as q]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)
           (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private wait-ms 60000)

(def ^:private grants
  {"lock"   {:locks [:x [:order]]}
   "queue"  {:queues [:x]}
   "shared" {:queues [:source :letters]}
   "log"    {:logs [:x]}
   "data"   {:data [:x :counter "users" [:tags 1] :quorate/members]}
   "keys"   {:read-edn [[:k] "k/"], :write-edn [[:k] "k/"]}
   "viewer" {:read-edn [[:prices]]}})

(def ^:private config
  {:default-command-timeout wait-ms
   :clients                 {:tokens (for [[token grant] grants] (assoc grant :token token, :name token))}})

(def ^:private ^:dynamic *cluster* nil)

(defn- member [] (qt/node *cluster* "a"))

(use-fixtures :once
  (fn [run]
    (with-open [cluster (qt/cluster 1 config)]
      (binding [*cluster* cluster]
        (l/acquire!! (member) :secret)
        (q/put!! (q/queue (member) :secret) 1)
        (q/append!! (q/log (member) :secret) 1)
        (run)))))

(defn- with-client
  "Calls `f` with a client, whose background work must not be denied either."
  [token f]
  (let [reports (atom [])]
    (with-open [store (qt/client *cluster* {:token token, :error-fn #(swap! reports conj %)})]
      (f store))
    (is (empty? (filter #(re-find #"denied|not allowed" (pr-str %)) @reports)))))

(defn- denied? [f]
  (try (f) false (catch ExceptionInfo e (or (= :raft/denied (:error (ex-data e))) (throw e)))))

(deftest a-lock-grant-suffices
  (with-client "lock"
    (fn [store]
      (with-open [leader (l/leader store :x)]
        (let [held    (l/acquire!! (member) :x {:note :first})
              _       (is (nil? (l/acquire!! store :x {:timeout-ms 0})))
              waiting (l/acquire! store :x {:note :second})]
          (is (eventually #(= [:second] (map :note (:waiters (l/info store :x))))))
          (is (= [:x] (l/locks store)))
          @(l/release! held)
          (is (l/held? @waiting))
          (is (d/wait-for leader #(= :second (:note %)) wait-ms nil))
          (is (true? @(l/release! @waiting)))))
      (doto (l/lock store :x) .lock .unlock)
      (let [elected (promise)]
        (with-open [_ (l/lead! store :x #(deliver elected (:token %)))]
          (is (deref elected wait-ms nil))))
      (testing "so many that they share one watch"
        (let [held (mapv deref (mapv #(l/acquire! store [:order %] {:permits 2}) (range 100)))]
          (is (= 100 (count (filter vector? (l/locks store)))))
          (is (denied? #(l/leader store :secret)))
          (is (denied? #(l/acquire!! store :secret)))
          (is (thrown-with-msg? ExceptionInfo #":secret\].*--lock" (l/info store :secret)))
          (is (every? deref (mapv l/release! held))))))))

(deftest a-queue-grant-suffices
  (with-client "queue"
    (fn [store]
      (let [queue (q/queue store :x {:attempts 3, :limit {:count 2}})
            take! #(q/take!! % {:timeout-ms wait-ms})]
        (is (= 4 (:attempts (q/configure!! queue {:attempts 4})) (:attempts (q/options queue))))
        (q/put!! queue :a {:id "a", :delay-ms 600000})
        (is (= :duplicate (:status (q/offer!! queue :a {:id "a"}))))
        (is (= :delayed (:state (q/job queue "a"))))
        (is (q/reschedule!! queue "a" {:delay-ms 0}))
        (q/release!! (take! queue))
        (q/retry!! (take! queue) {:delay-ms 0})
        (q/dead!! (take! queue) :broken)
        (is (= 1 (:dead @queue)))
        (let [dead (q/dead-letters queue)]
          (q/dead!! (take! dead) :again)
          (is (= [:x [:x :dead] [[:x :dead] :dead]] (q/queues store)))
          (is (= 1 (:count @(q/dead-letters dead))))
          (is (= 1 (q/retry-dead!! dead) (q/retry-dead!! queue))))
        (let [job (take! queue)]
          (d/dosync store (q/done! job) (q/put! queue :b {:id "b"}) (q/put! queue :c)))
        (let [blocked (q/put! queue :d)]
          (is (q/cancel!! queue "b"))
          @blocked)
        (is (= [:c :d] (map :value (:jobs (q/jobs queue)))))
        (q/dead!! (take! queue) :broken)
        (is (= 1 (q/purge-dead!! queue) (q/purge!! queue)))
        (let [ran (promise)]
          (with-open [_ (q/work! queue #(deliver ran @%))]
            (q/schedule!! queue :tick :tock {:every-ms 1000})
            (is (= :tock (deref ran wait-ms nil)))))
        (is (= [:tick] (map :id (q/schedules queue))))
        (is (q/unschedule!! queue :tick))
        (is (= [true true false []] [(q/exists? queue) (q/delete!! queue) (q/exists? queue) (q/queues store)]))))))

(deftest another-dead-letter-queue-needs-its-own-grant
  (with-client "shared"
    (fn [store]
      (is (thrown-with-msg? ExceptionInfo #"dead-letter queue.*:secret" (q/queue store :source {:dead :secret})))
      (let [queue (q/queue store :source {:dead :letters})]
        (q/put!! queue :a)
        (q/dead!! (q/take!! queue) :broken)
        (is (= 1 (q/retry-dead!! queue)))
        (testing "but working on the queue does not"
          (q/configure!! (q/queue (member) :source) {:dead :elsewhere})
          (is (q/dead!! (q/take!! queue) :broken))
          (is (denied? #(q/retry-dead!! queue))))))))

(deftest a-log-grant-suffices
  (with-client "log"
    (fn [store]
      (let [log (q/log store :x {:limit {:count 3}})]
        (run! #(q/append!! log %) [1 2])
        (d/dosync store (q/append! log 3))
        (let [blocked (q/append! log 4)]
          (with-open [reader (q/reader log :auto)]
            (is (= [1 2 3 4] (into [] (take 4) reader))))
          @blocked)
        (is (= {:count 9} (:keep (q/configure!! log {:keep {:count 9}, :limit nil})) (:keep (q/options log))))
        (let [offset (q/append!! log 5)]
          (q/append!! log 6)
          (with-open [reader (q/reader log :manual {:from offset, :auto-commit? false})]
            (is (= [5 true 6 true] [(first reader) (q/seen!! reader) (first reader) (q/skip!! reader)]))
            (is (q/held? reader))))
        (is (= #{:auto :manual} (set (keys (q/readers log))) (set (keys (:readers @log)))))
        (is (q/forget!! log :auto))
        (is (= [[:x] true true []] [(q/logs store) (q/exists? log) (q/delete!! log) (q/logs store)]))))))

(deftest a-data-grant-suffices
  (with-client "data"
    (fn [store]
      (let [counter (d/atom store :counter 0)
            users   (d/map store "users" {:sorted? true})
            tags    (d/set store [:tags 1] {:while-alive? true})
            rival   (d/atom (member) :counter)
            ticket  (promise)
            losses  (atom 3)]
        (testing "a contended update takes a turn"
          (kv/watch! (member) [:quorate.data/turn] {:prefix? true} #(when (= :put (:type %)) (deliver ticket true)))
          (let [interfere #(doto (Thread. (fn [] (d/add!! rival 1))) .start .join)]
            (is (= 4 (swap! counter #(do (when (nat-int? (swap! losses dec)) (interfere)) (inc %))))))
          (is (deref ticket wait-ms nil)))
        (is (= [5 6] [(d/add!! counter 1) @(d/send counter inc)]))
        (with-open [feed (d/changes users)]
          (d/dosync store (swap! users assoc 1 (count @tags)) (swap! tags conj :new))
          (is (= [{} {1 0}] (first feed))))
        (is (= {2 :b} (reset! users {2 :b}) (deref users wait-ms nil)))
        (is (= [1 [["users" 2]]] [(:keys (d/info store "users")) (d/names store "users")]))
        (with-open [members (d/members store :hello)]
          (is (= [:hello] (map :note (vals @members)))))
        (is (every? d/delete!! [counter users tags]))
        (is (every? nil? (map #(d/info store %) [:counter "users" [:tags 1]])))))))

(deftest a-prefix-grant-suffices-also-across-partitions
  (with-open [partitioned (qt/cluster 1 (assoc config :replicas 1, :split-at ["k/2" [:k 2]]))]
    (doseq [cluster [*cluster* partitioned], [prefix ks] {[:k] [[:k 1] [:k 2]], "k/" ["k/1" "k/2"]}]
      (with-open [store (qt/client cluster {:token "keys"})]
        (let [seen (atom #{})]
          (kv/watch! store prefix {:prefix? true} #(swap! seen conj (:key %)))
          (kv/put!! store (first ks) 1 {:ttl-ms 600000})
          (kv/update!! store (second ks) (fnil inc 0))
          (is (some? (kv/ttl!! store (first ks))))
          (is (eventually #(every? @seen ks)))
          (let [pages (iteration #(kv/scan!! store prefix (when % {:after %})) :kf :next)]
            (is (= ks (map :key (mapcat :entries pages)) (mapv :key (kv/entries store prefix)))))
          (is (= 2 (kv/count-keys!! store prefix) (:count (kv/delete-range!! store prefix))))
          (is (denied? #(kv/put!! store [:l 1] 1))))))))

(deftest a-read-grant-suffices-for-a-snapshot-across-partitions
  (with-open [cluster (qt/cluster 1 (assoc config :replicas 1, :split-at [[:prices :new]]))
              store   (qt/client cluster {:token "viewer"})]
    (let [maps     (mapv #(d/map store [:prices %]) [:former :new])
          transfer {:then [[:add [:prices :former 1] 1] [:add [:prices :new 1] -1]]}]
      (is (= 0 (d/dosync store
                 ;; Overtakes every attempt, which makes the reader take a cut.
                 @(future (kv/txn!! (qt/node cluster "a") transfer))
                 (transduce (mapcat (comp vals deref)) + maps)))))))

(deftest a-read-grant-suffices-to-follow-a-map
  (kv/put!! (member) [:prices :tea] 3)
  (with-client "viewer"
    (fn [store]
      (let [prices (d/map store :prices)]
        (is (= {:tea 3} @prices))
        (is (thrown-with-msg? ExceptionInfo #"token viewer is not allowed to write .*\[:prices :tea\]"
                              (swap! prices assoc :tea 0)))
        (is (= {:tea 3} @prices))))))

(def ^:private uses
  "By token, functions of a store and a name that only its kind of grant allows."
  {"lock"  [l/acquire!! l/info l/leader #(.lock (l/lock %1 %2))]
   "queue" [#(q/put!! (q/queue %1 %2) 1) (comp q/take!! q/queue) (comp q/jobs q/queue) (comp deref q/queue)
            (comp q/schedules q/queue) (comp q/delete!! q/queue) #(q/queue %1 %2 {:attempts 1})]
   "log"   [#(q/append!! (q/log %1 %2) 1) (comp deref q/log) (comp q/delete!! q/log)
            #(with-open [^Closeable reader (q/reader (q/log %1 %2) :r)] (first reader))]
   "data"  [d/atom d/map d/info kv/get!! kv/delete!! #(kv/watch! %1 %2 {} identity)]
   :nobody [#(kv/get!! (kv/raw %1) (name %2)) (fn [store _] (kv/scan!! store nil))]})

(deftest a-grant-reaches-nothing-else
  (doseq [token ["lock" "queue" "log" "data"]]
    (with-open [store (qt/client *cluster* {:token token})]
      (doseq [[kind fs] uses
              [n f]     (map-indexed vector fs)
              target    (if (= kind token) [:secret :xx "x" (keyword "x\u0000")] [:x])]
        (is (true? (deref (future (denied? #(f store target))) wait-ms :blocked)) (pr-str [token kind n target]))))))

(deftest background-work-reports-a-missing-grant
  (doseq [start [#(l/lead! % :secret identity) #(q/work! (q/queue % :secret) identity)]
          :let  [reported (promise)]]
    (with-open [store (qt/client *cluster* {:token "log", :error-fn #(deliver reported %)})]
      (is (or (denied? #(start store)) (re-find #"not allowed" (pr-str (deref reported wait-ms nil))))))))
