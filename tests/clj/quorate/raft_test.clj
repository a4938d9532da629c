(ns quorate.raft-test
  "quorate.raft with the real engine: entries, state machines, restart, watches, members."
  (:require [clojure.java.io :as io]
            [clojure.pprint :as pprint]
            [clojure.test :refer [deftest is testing]]
            [clojure.tools.logging :as log]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.util.concurrent CountDownLatch TimeUnit)))

(set! *warn-on-reflection* true)

(defn- counting
  "A reducer that collects entries in a vector. `[:boom ...]` throws; `:rubbish` returns something else than a pair."
  [state entry _ctx]
  (cond
    (= :rubbish entry)                            :no-pair
    (and (vector? entry) (= :boom (first entry))) (throw (ex-info "boom" {}))
    :else                                         [(conj state entry) (count state)]))

(defn- single-config [directory more]
  (merge {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error, :reducer counting, :initial-state []} more))

(defn- entry!
  "Sends `entry` and returns the value that the callback gets."
  ([node entry] (entry! node entry 8000))
  ([node entry timeout-ms]
   (let [got (promise)]
     (raft/new-entry node entry #(deliver got %) timeout-ms)
     (deref got (+ timeout-ms 3000) ::never))))

(defn- ready! [node]
  (is (eventually #(raft/leader? node)))
  node)

(defmacro ^:private with-single [[sym directory more] & body]
  `(let [~sym (ready! (raft/start (single-config ~directory ~more)))]
     (try ~@body (finally (raft/close ~sym)))))

(deftest a-single-node-applies-answers-and-remembers
  (clusters/with-directory
   (fn [directory]
     (let [values [{:a 1} nil false "text" 1/2 #inst "2024-01-01" #{1 [2]} :k]]
       (with-single [node directory {}]
         (is (= (range (count values)) (map #(entry! node %) values)) "the callback gets the reducer's result")
         (is (= values (raft/state node)))
         (is (= (count values) (:index (raft/status node)) (raft/sync node))))
       (testing "after a restart"
         (with-single [node directory {}]
           (is (= (count values) (raft/sync node)))
           (is (= values (raft/state node)))
           (is (= (count values) (entry! node :more)))))))))

(deftest start-returns-a-map-and-printing-says-something
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:app/own 1}]
       (is (= ["s" [] 1] [(:this-server node) (:other-servers node) (:app/own (:config node))]))
       (is (every? #(contains? node %) [:id :config :status :leader :term :index :commit :latest-index :snapshot-index :voted-for :servers]))
       (is (= :ok (do (entry! node 1) :ok)))
       (is (re-matches #"#<quorate.raft/Node s leader, term \d+, leader s, index 1>" (pr-str node)))
       (let [state (promise)]
         (is (true? (raft/get-raft-state node #(deliver state %))))
         (is (= [:leader "s" 1] ((juxt :status :leader :index) (deref state 60000 nil))))
         (is (true? (raft/leader? @state)) "leader? takes a raft state, too"))))))

(deftest what-a-reducer-does-wrong-is-the-entry-s-own-affair
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {}]
       (is (= [0 :raft/state-machine :raft/state-machine 1]
              (map #(let [r (entry! node %)] (:error (ex-data r) r)) [:a [:boom 1] :rubbish :b])))
       (is (= [:a :b] (raft/state node)))))))

(deftest fluree-s-state-machine-works-and-its-errors-are-maps
  (clusters/with-directory
   (fn [directory]
     (let [seen (atom [])
           node (ready! (raft/start {:this-server "s", :servers ["s"], :log-directory directory, :log-level :error
                                     :state-machine (fn [entry raft-state]
                                                      (swap! seen conj (select-keys raft-state [:this-server :index]))
                                                      (case entry :nil nil, :false false, :bad (throw (Exception. "bad")), [:got entry]))}))]
       (try
         (is (= [[:got 1] nil false {:error "State machine error: bad"}] (map #(entry! node %) [1 :nil :false :bad])))
         (is (= (map #(hash-map :this-server "s" :index %) [1 2 3 4]) @seen))
         (is (instance? ExceptionInfo (try @(raft/snapshot! node) (catch Exception e e))) "it has no snapshots, and says so")
         (is (= :raft/invalid (error-of (raft/state node))))
         (finally (raft/close node)))))))

(deftest many-writers-get-each-its-own-result
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:reducer (fn [n entry ctx] [(inc n) [entry (:index ctx)]]), :initial-state 0}]
       (let [writers 16, each 500
             latch   (CountDownLatch. (* writers each))
             results (atom #{})
             wrong   (atom [])]
         (run! deref
               (mapv (fn [w]
                       (future
                         (dotimes [i each]
                           (raft/new-entry node [w i] (fn [[entry index :as result]]
                                                        (if (= [w i] entry) (swap! results conj index) (swap! wrong conj result))
                                                        (.countDown latch))
                                           20000))))
                     (range writers)))
         (is (.await latch 30 TimeUnit/SECONDS))
         (is (= [] @wrong))
         (is (= (set (range 1 (inc (* writers each)))) @results) "the index counts entries, from 1")
         (is (= (* writers each) (raft/state node))))))))

(deftest snapshots-of-a-reducer-come-by-themselves-and-survive
  (clusters/with-directory
   (fn [directory]
     (let [config {:snapshot-threshold 50, :log-keep-entries 10}]
       (with-single [node directory config]
         (dotimes [i 299] (raft/new-entry node i nil))
         (is (= 299 (entry! node 299)))
         (is (= 300 (raft/sync node {:timeout-ms 10000})))
         (is (eventually #(pos? (:snapshot-index (raft/status node)))) "by the threshold")
         (is (= 300 @(raft/snapshot! node {:timeout-ms 10000})) "and when asked")
         (is (= 300 (entry! node :after))))
       (with-single [node directory config]
         (is (= 301 (raft/sync node)))
         (is (= (conj (vec (range 300)) :after) (raft/state node))))))))

(deftest a-state-that-cannot-be-written-fails-the-snapshot-and-nothing-else
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:reducer (fn [_ _ _] [{:f inc} :ok])}]
       (is (= :ok (entry! node 1)))
       (let [failure (try @(raft/snapshot! node) (catch ExceptionInfo e e))]
         (is (re-find #"a function .* at \[:f\]" (str (ex-message failure) (:reason (ex-data failure))))))
       (is (= :ok (entry! node 2)))))))

(deftest the-outcome-of-an-entry-can-be-asked-for-by-its-id
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:reducer (fn [s _ ctx] [s (:id ctx)])}]
       (let [id (entry! node 1)]
         (is (string? id))
         (is (= {:outcome :applied, :index 1}
                (eventually #(let [o (raft/outcome node id)] (when (not= :pending (:outcome o)) o)))))
         (is (= :unknown (:outcome (raft/outcome node "ffff.1.1"))))
         (doseq [bad ["x" nil 7 "1.2" "zz.1.1" "1.1.99999999999999999999999"]]
           (is (= :raft/invalid (error-of (raft/outcome node bad))) (pr-str bad))))))))

(deftest a-wrong-start-is-one-sentence
  (clusters/with-directory
   (fn [directory]
     (with-single [_node directory {}]
       (is (= :raft/locked (error-of (raft/start (single-config directory {}))))))
     (let [[address] (clusters/free-addresses 1)]
       (with-single [_node directory {:servers {"s" address}}]
         (is (= :raft/address-in-use
                (error-of (raft/start (single-config (io/file directory "other") {:servers {"s" address}}))))))))))

;; ----------------------------------------------------------------------------------------------------- futures

(def ^:private ^java.util.concurrent.Semaphore slow-gate (java.util.concurrent.Semaphore. 0))

(deftest a-submission-is-a-future-of-its-result
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:reducer (fn [s e ctx]
                                              (case e
                                                :boom  (throw (ex-info "boom" {}))
                                                :error [s {:error "a value"}]
                                                :id    [s (:id ctx)]
                                                :slow  (do (.tryAcquire slow-gate 60 TimeUnit/SECONDS) [s :slow])
                                                [(conj s e) e]))}]
       (is (= [1 nil false {:error "a value"}] (map #(raft/submit!! node %) [1 nil false :error])))
       (is (= 2 @(raft/submit node 2 {:timeout-ms 8000})))
       (is (= :raft/state-machine (error-of (raft/submit!! node :boom))) "thrown, no value")
       (let [seen (promise)]
         (raft/register-callback node {:my "id"} 8000 #(deliver seen %))
         (is (= 3 (raft/submit!! node 3 {:id {:my "id"}})))
         (is (= 3 (deref seen 60000 :never))))
       (testing "one that is late can be asked for"
         (let [failure (try (raft/submit!! node :slow {:timeout-ms 1000}) (catch ExceptionInfo e e))]
           (.release slow-gate)
           (is (= :raft/command-timeout (:error (ex-data failure))))
           (is (eventually #(= :applied (:outcome (raft/outcome node (:id (ex-data failure)))))))))
       (is (= :raft/unreadable (error-of (raft/submit node inc))) "thrown at once")
       (is (= :raft/shutdown (do (raft/close node) (error-of (raft/submit node 1)))))))))

(deftest options-that-mean-nothing-are-refused
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {}]
       (doseq [f [#(raft/submit node 1 %) #(raft/submit!! node 1 %) #(raft/sync node %) #(raft/state node %)
                  #(raft/snapshot! node %)
                  #(raft/add-server! node "x" "127.0.0.1:1" %) #(raft/remove-server! node "x" %)
                  #(raft/transfer-leader! node "x" %)]
               opts [{:timeout 5} {:timeout-ms 0} [:timeout-ms 5]]]
         (is (= :raft/invalid (error-of (f opts))) (pr-str opts)))
       (is (= [] (raft/state node (java.util.HashMap. {:timeout-ms 5000, :consistency :linearizable}))))))))

;; ------------------------------------------------------------------------------------------------ as a value

(deftest a-node-is-a-map-as-fluree-s
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {:entries-max 7}]
       (is (= "s" (node :this-server) (:this-server node) (get node :this-server) (apply node [:this-server])))
       (is (= :none (node :nothing :none)))
       (is (= {:entries-max 7, :entry-cache-size 7, :catch-up-rounds 10}
              (select-keys (node :config) [:entries-max :entry-cache-size :catch-up-rounds])))
       (is (nat-int? (:id node)))
       (is (= (:id node) (:id (raft/raft-state node))))))))

(defn- printed [x]
  (with-out-str (pprint/pprint x)))

(deftest what-holds-a-node-prints-short-and-a-status-in-order
  (clusters/with-directory
   (fn [directory]
     (with-single [node directory {}]
       (is (re-matches #"#<quorate.raft/Node s leader, .*>\n" (printed node)))
       (is (= 1 (count (re-seq #"\n" (printed {:raft node})))))
       (is (< (count (re-seq #"\n" (printed (raft/raft-state node)))) 70) (printed (raft/raft-state node)))
       (is (= [:name :id :incarnation :cluster-id :role :waiting-for :problem :term :leader]
              (take 9 (keys (raft/status node)))))
       (is (= (keys (raft/status node)) (keys (assoc (raft/status node) :role :mine)))))
     (with-open [store (kv/open (dissoc (single-config (io/file directory "kv") {}) :reducer :initial-state))]
       (is (re-matches #"#<quorate.kv/Store s .*>\n" (printed store)))
       (is (= 1 (count (raft/running)))))
     (is (= [] (raft/running)) "with-open has closed it"))))

;; ------------------------------------------------------------------------------------------------- three nodes

(defn- with-three [more f]
  (clusters/with-nodes ["a" "b" "c"]
    (fn [config] (raft/start (merge {:reducer counting, :initial-state []} config more)))
    raft/close
    f))

(deftest three-nodes-agree-whoever-is-asked
  (with-three {}
    (fn [nodes]
      (doseq [[i node] (map-indexed vector (concat (vals nodes) (vals nodes)))]
        (is (= i (entry! node [:entry i])) "a follower forwards to the leader; the result is its own"))
      (doseq [node (vals nodes)]
        (is (= 6 (raft/sync node)))
        (is (= (mapv #(vector :entry %) (range 6)) (raft/state node)))
        (is (= (mapv #(vector :entry %) (range 6)) (raft/state node {:consistency :linearizable}))))
      (is (= 1 (count (filter raft/leader? (vals nodes)))))
      (is (= 1 (count (distinct (map #(:leader (raft/status %)) (vals nodes)))))))))

;; The caller learns of a failure, which is the same on every replica.
(deftest what-fails-on-one-replica-fails-alike-on-all
  (with-three {}
    (fn [nodes]
      (doseq [node (vals nodes)]
        (is (= :raft/state-machine (:error (ex-data (entry! node [:boom 1])))))
        (is (= :raft/state-machine (:error (ex-data (entry! node :rubbish))))))
      (is (= 0 (entry! (first (vals nodes)) :good)))
      (doseq [node (vals nodes)]
        (is (= 7 (raft/sync node)) "a failed entry has its index")
        (is (= [:good] (raft/state node)))))))

(deftest one-node-may-go-two-may-not
  (with-three {:default-command-timeout 120000}
    (fn [nodes]
      (is (= 0 (entry! (nodes "a") :one)))
      (let [leader    (eventually #(first (filter raft/leader? (vals nodes))))
            standing  (remove #(= (:this-server leader) (:this-server %)) (vals nodes))
            events    (atom [])]
        (doseq [node standing]
          (raft/add-leader-watch node :test #(swap! events conj %)))
        (clusters/lose! leader)
        (is (= 1 (entry! (first standing) :two 60000)))
        (is (eventually #(some (fn [e] (= :become-leader (:event e))) @events)))
        (is (every? #(= #{:key :event :cause :message :old-leader :new-leader :server :old-raft-state :new-raft-state}
                        (set (keys %)))
                    @events) "nine keys")
        (let [{:keys [server new-leader new-raft-state]} (first (filter #(= :become-leader (:event %)) @events))]
          (is (= server new-leader (:leader new-raft-state)))
          (is (= :leader (:status new-raft-state))))
        (raft/close (first standing))
        (let [started (System/nanoTime)
              result  (entry! (second standing) :three 1500)]
          (is (contains? #{:raft/unavailable :raft/command-timeout} (:error (ex-data result))))
          (is (< (quot (- (System/nanoTime) started) 1000000) 60000) "its own timeout, not the default"))))))

(deftest without-forwarding-a-follower-says-who-does-not-lead
  (with-three {:forward? false}
    (fn [nodes]
      (let [follower (first (remove raft/leader? (vals nodes)))
            result   (entry! follower 1)]
        (is (= [:raft/not-leader :new-command] ((juxt :error :operation) (ex-data result))))))))

(deftest leadership-moves-when-asked
  (with-three {:timeout-ms 1500}
    (fn [nodes]
      (is (= 0 (entry! (nodes "a") 1)))
      (let [follower (first (remove raft/leader? (vals nodes)))]
        (is (true? @(raft/transfer-leader! (nodes "a") (:this-server follower) {:timeout-ms 8000})))
        (is (eventually #(raft/leader? follower)))
        (is (= 1 (entry! (nodes "b") 2)))))))

(deftest a-fourth-server-joins-and-one-leaves
  (with-three {}
    (fn [nodes]
      (dotimes [i 20] (is (= i (entry! (nodes "a") i))))
      (clusters/with-directory
       (fn [directory]
         (let [[address] (clusters/free-addresses 1)
               known     (assoc (:servers (:config (nodes "a"))) "d" address)
               fourth    (raft/start {:this-server "d", :servers known, :log-directory directory, :join? true, :log-level :error
                                      :reducer counting, :initial-state []})]
           (try
             (let [added (try @(raft/add-server! (nodes "a") "d" address {:timeout-ms 15000}) (catch ExceptionInfo e e))]
               (is (or (true? added) (= :raft/membership (:error (ex-data added)))) "unless it had joined by itself"))
             (is (eventually #(= (vec (range 20)) (raft/state fourth))))
             (is (eventually #(= #{"a" "b" "c" "d"} (set (map :name (:members (raft/status (nodes "a"))))))))
             (is (= known (get-in (raft/raft-state (nodes "a")) [:config :servers])))
             (is (true? @(raft/remove-server! (nodes "a") "d" {:timeout-ms 15000})))
             (is (eventually #(= #{"a" "b" "c"} (set (map :name (:members (raft/status (nodes "a"))))))))
             (is (= (dissoc known "d") (get-in (raft/raft-state (nodes "a")) [:config :servers])))
             (is (= :raft/config (error-of (raft/add-server! (nodes "a") "x" "nowhere"))))
             (finally (raft/close fourth)))))))))

;; -------------------------------------------------------------------------------------------------------- close

(defn- warnings-of
  "The warnings logged while `f` runs."
  [f]
  (let [lines (atom [])]
    (with-redefs [log/log* (fn [_ level _ message] (when (= :warn level) (swap! lines conj (str message))))]
      (f))
    @lines))

(deftest a-new-reducer-gets-new-entries-only
  (clusters/with-directory
   (fn [directory]
     (let [started-with (fn [reducer f]
                          (let [node (ready! (raft/start (single-config directory {:reducer reducer})))]
                            (try (f node) (finally (raft/close node)))))]
       (started-with (fn [state entry _] [(conj state [:old entry]) :old])
                     (fn [node] (is (= [:old :old] [(entry! node 1) (entry! node 2)]))))
       (started-with (fn [state entry _] [(conj state [:new entry]) :new])
                     (fn [node]
                       (is (= 2 (:snapshot-index node) (raft/sync node)))
                       (is (= [[:old 1] [:old 2]] (raft/state node)))
                       (is (= :new (entry! node 3)))))
       (started-with (fn [state _ _] [state :none])
                     (fn [node]
                       (is (= 3 (raft/sync node)))
                       (is (= [[:old 1] [:old 2] [:new 3]] (raft/state node)))))))))

(deftest a-node-is-closed-though-its-last-snapshot-cannot-be-written
  (clusters/with-directory
   (fn [directory]
     (let [node  (ready! (raft/start (single-config directory {:reducer (fn [_ _ _] [{:f inc} :ok])})))
           _     (is (= :ok (entry! node 1)))
           lines (warnings-of #(is (= :closed (raft/close node) (raft/close node))))]
       (is (= 1 (count lines)) (pr-str lines))
       (is (re-find #"closed without a snapshot: .*a function .* at \[:f\]" (str (first lines)))))
     (testing "and though the reducer never returns"
       (let [gate  (promise)
             hangs (promise)
             node  (ready! (raft/start (single-config directory {:reducer (fn [s e _]
                                                                            (when (= :hang e)
                                                                              (deliver hangs true)
                                                                              @gate)
                                                                            [s :ok])})))
             _     (is (= :ok (entry! node 1)))
             _     (raft/new-entry node :hang nil)
             _     (is (true? (deref hangs 60000 :never)))
             lines (warnings-of #(is (= :closed (raft/close node))))]
         (is (some #(re-find #"closed without a snapshot: it was not written in time" %) lines) (pr-str lines))
         (deliver gate true))))))
