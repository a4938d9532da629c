(ns quorate.outbox-test
  "What a series of callbacks submits goes to the engine in bundles, and behaves as if it had gone one by one."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.impl.engine :as engine]
            [quorate.impl.node :as node]
            [quorate.impl.node.answers :as answers]
            [quorate.impl.threads.pending :as pending]
            [quorate.raft :as raft])
  (:import (clojure.lang ExceptionInfo)
           (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private patience-ms 60000)

(defn- plain [entry]
  (if (bytes? entry) (vec entry) entry))

(defn- with-node
  "Calls `f` with a node whose state is the vector of its entries; each is its own result. The reducer waits for
  `gate`."
  ([f] (with-node (delay nil) f))
  ([gate f]
   (let [reducer (fn [state entry _] @gate [(conj state (plain entry)) (plain entry)])]
     (clusters/with-nodes ["a"] #(raft/start (assoc % :initial-state [], :reducer reducer))
       raft/close #(f (% "a"))))))

(defn- waiters [node]
  (:pending (::raft/runtime node)))

(defn- in-a-series
  "Calls `f` as the last of many callbacks. Returns its value, or what it throws."
  [node f]
  (let [rt        (::raft/runtime node)
        result    (promise)
        callbacks (conj (vec (repeat 63 identity)) (fn [_] (deliver result (try (f) (catch Throwable t t)))))
        outcomes  (ArrayList.)]
    (doseq [callback callbacks]
      (pending/enter! (waiters node))
      (doto outcomes (.add (node/->EntryWaiter rt callback nil nil)) (.add nil)))
    (answers/settle! rt outcomes)
    (deref result patience-ms :never)))

(defn- send!
  "Submits `entry`; returns a delay of its result."
  [node entry]
  (let [result (promise)]
    (raft/new-entry node entry result patience-ms)
    (delay (deref result (quot patience-ms 3) :never))))

(defn- error-of [x]
  (:error (ex-data x)))

(deftest each-entry-gets-its-own-result-in-order
  (with-node
    (fn [node]
      (let [entries (concat (range 600) (map #(byte-array % (byte 7)) (range 0 1025 8)))
            results (with-redefs [engine/submit! (fn [& _] (throw (ex-info "An entry went alone." {})))]
                      (in-a-series node (fn [] (mapv #(send! node %) entries))))]
        (is (= (map plain entries) (mapv deref results) (raft/state node)))
        (is (eventually #(zero? (pending/waiting (waiters node)))))))))

(deftest an-array-may-be-changed-after-the-call
  (with-node
    (fn [node]
      (let [entry (byte-array [1])]
        (is (= [1] @(in-a-series node #(let [result (send! node entry)] (aset-byte entry 0 2) result))))))))

(deftest nothing-overtakes-an-entry-that-is-held
  (with-node
    (fn [node]
      (let [large (apply str (repeat 2000 "x"))]
        (doseq [[entry submit!] {large     #(send! node %)
                                 :unheard  #(raft/new-entry node % nil)
                                 :by-other #(deref (future (send! node %)))}
                ;; In a single round, the lookout may happen to send it in time.
                _ (range 20)]
          @(in-a-series node (fn [] (send! node :before) (submit! entry) (send! node :after)))
          (is (= [:before entry :after] (take-last 3 (raft/state node)))))))))

(deftest a-callback-may-wait-for-its-own-entry
  (with-node
    (fn [node]
      (is (= :silently (in-a-series node #(deref (send! node :silently)))))
      (is (= :by-a-future (in-a-series node #(deref (raft/submit node :by-a-future))))))))

(deftest a-wrong-timeout-is-refused-at-once-and-harms-no-other-entry
  (with-node
    (fn [node]
      (let [before (promise)]
        (is (= :raft/invalid (error-of (in-a-series node (fn []
                                                           (deliver before (send! node 1))
                                                           (raft/new-entry node 2 identity (inc (* 24 3600 1000))))))))
        (is (= 1 @@before))))))

(deftest a-negative-timeout-does-not-spoil-a-bundle
  (with-node
    (fn [node]
      (let [before  (promise)
            refusal (in-a-series node (fn []
                                        (deliver before (send! node 1))
                                        (node/send-entry! (::raft/runtime node) true (byte-array 1) any? nil nil -1)))]
        (is (= :raft/invalid (error-of refusal)))
        (is (= 1 @@before))))))

(deftest a-held-entry-is-refused-like-any-other
  (with-node
    (fn [node]
      (let [rt    (::raft/runtime node)
            ;; The lock keeps the entry from being flushed before the engine closes.
            held  @(in-a-series node #(locking (pending/outbox (waiters node))
                                        (node/entry-id rt 1)
                                        (let [result (send! node :held)]
                                          (engine/close! (:handle rt))
                                          result)))
            alone (is (thrown? ExceptionInfo (send! node :alone)))]
        (is (= [:raft/shutdown nil] ((juxt :error :id) (ex-data held)) ((juxt :error :id) (ex-data alone))))))))

(deftest a-full-node-refuses-at-once-and-applies-all-that-it-accepted
  (let [gate (promise)]
    (with-node gate
      (fn [node]
        (let [accepted (atom 0)
              refusal  (in-a-series node #(dotimes [i (* 2 pending/waiting-max)]
                                            (raft/new-entry node i identity patience-ms)
                                            (swap! accepted inc)))]
          (deliver gate true)
          (is (= :raft/overloaded (error-of refusal)))
          (is (= (dec pending/waiting-max) @accepted) "the callback that submits counts, too")
          (is (eventually #(= @accepted (count (raft/state node))))))))))

(deftest an-entry-that-is-held-at-the-end-is-answered
  (doseq [end! [raft/close #(engine/close! (:handle (::raft/runtime %)))]]
    (with-node
      (fn [node]
        (let [result @(in-a-series node #(let [result (send! node :last)] (end! node) result))]
          (is (or (= :last result) (= :raft/shutdown (error-of result))) (pr-str result))
          (is (thrown? ExceptionInfo (send! node :late))))))))
