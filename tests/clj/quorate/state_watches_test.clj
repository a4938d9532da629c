(ns quorate.state-watches-test
  "A reducer's node is a reference: it can be dereferenced and watched, and still prints as a node."
  (:require [clojure.datafy :as datafy]
            [clojure.pprint :as pprint]
            [clojure.string :as str]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang IRef)))

(set! *warn-on-reflection* true)

(defn- add [total n _ctx]
  (if (zero? n) [total :same] [(+ total n) :added]))

(def ^:private config {:reducer add, :initial-state 0})

(defn- record!
  "Watches `node`, and returns an atom of the `[old new]` pairs."
  [node key]
  (let [changes (atom [])]
    (add-watch node key (fn [_ _ old new] (swap! changes conj [old new])))
    changes))

(defn- latest [changes]
  (peek (peek @changes)))

(defn- watch-thread? [^Thread thread]
  (str/starts-with? (.getName thread) "quorate-state-watches-"))

(defn- watch-threads []
  (filter watch-thread? (keys (Thread/getAllStackTraces))))

(deftest a-node-is-dereferenced-and-watched-like-an-atom
  (with-open [cluster (clusters/start 1 config)]
    (let [node  (qt/node cluster "a")
          calls (atom [])
          watch (fn [& arguments] (swap! calls conj [(vec arguments) (watch-thread? (Thread/currentThread))]))]
      (raft/submit!! node 1)
      (is (= 1 @node (deref node 30000 :late)))
      (is (eventually #(empty? (watch-threads))) "no thread before the first watch")
      (is (identical? node (add-watch node :k watch)))
      (is (= {:k watch} (.getWatches ^IRef node)))
      (raft/submit!! node 0)
      (raft/submit!! node 2)
      (is (= [[[:k node 1 3] true]] (eventually #(seq @calls))))
      (remove-watch node :k)
      (let [changes (record! node :other)]
        (raft/submit!! node 4)
        (eventually #(= 7 (latest changes)))
        (is (= 1 (count @calls))))
      (is (= :raft/invalid (error-of (add-watch node :k nil)) (error-of (set-validator! node pos?)))))))

(deftest a-watch-that-hangs-or-throws-holds-up-nothing-and-ends-with-the-latest-state
  (let [errors  (atom [])
        release (promise)
        stuck   (atom [])]
    (with-open [cluster (clusters/start 1 (assoc config :error-fn #(swap! errors conj %)))]
      (let [node (qt/node cluster "a")]
        (add-watch node :hangs (fn [_ _ old new] (swap! stuck conj [old new]) @release))
        (add-watch node :throws (fn [_ _ _ new] (throw (ex-info "Broken" {:state new}))))
        (let [changes (record! node :works)]
          (raft/submit!! node 1)
          (eventually #(seq @stuck))
          (run! deref (mapv (fn [_] (raft/submit node 1)) (range 999)))
          (eventually #(= 1000 (latest changes)))
          (is (= (map first @changes) (cons 0 (map second (pop @changes)))) "each call continues the last one")
          (eventually #(= 1000 (:state (ex-data (:error (peek @errors))))))
          (is (= {:where :watch, :key :throws} (select-keys (peek @errors) [:where :key])))
          (is (= [[0 1]] @stuck))
          (deliver release true)
          (eventually #(= [[0 1] [1 1000]] @stuck)))))))

(deftest watches-get-the-last-state-and-end-with-the-node
  (with-open [cluster (clusters/start 1 config)]
    (let [node    (qt/node cluster "a")
          changes (mapv #(record! node %) (range 10000))]
      (run! deref (mapv (fn [_] (raft/submit node 1)) (range 100)))
      (raft/close node)
      (is (= #{100} (set (map latest changes))))
      (is (= 100 @node))
      (is (= {} (.getWatches ^IRef node)))
      (is (= :raft/shutdown (error-of (record! node :late))))
      (eventually #(empty? (watch-threads))))))

(deftest a-watch-may-submit-and-close
  (with-open [cluster (clusters/start 1 config)]
    (let [closed (promise)]
      (add-watch (qt/node cluster "a") :k
                 (fn [_ node _ total]
                   (if (< total 3) (raft/submit!! node 1) (deliver closed [total (raft/close node)]))))
      (raft/submit (qt/node cluster "a") 1)
      (is (= [3 :closed] (deref closed 60000 :late))))))

(deftest a-watch-sees-an-installed-snapshot
  (with-open [cluster (clusters/start 3 config)]
    (let [leader  (qt/until-leader cluster)
          node    (qt/node cluster (first (remove #{leader} (qt/servers cluster))))
          _       (raft/submit!! (qt/node cluster leader) 1000)
          before  (raft/state node {:consistency :linearizable})
          changes (record! node :k)]
      @(raft/rebuild! node)
      (is (= [[1000 1000]] (eventually #(seq @changes))))
      (is (not (identical? before (latest changes))))
      (qt/partition! cluster (:this-server node))
      (is (= :late (deref node 200 :late))))))

(deftest a-group-has-its-own-state-and-watches
  (with-open [cluster (clusters/start 1)]
    (let [root    (:node (qt/node cluster "a"))
          group   (raft/start-group root :sums config)
          changes (record! group :k)]
      (raft/submit!! group 5)
      (eventually #(= [[0 5]] @changes))
      (is (= 5 @group))
      (is (= :raft/invalid (error-of @root) (error-of (record! root :k)))))))

(deftest only-a-server-with-a-reducer-has-a-state
  (with-open [cluster (clusters/start 1 {:state-machine (fn [_ _] nil)})]
    (doseq [node [(qt/node cluster "a") (qt/client cluster)]]
      (is (= :raft/invalid (error-of @node) (error-of (deref node 1 nil)) (error-of (record! node :k)))))))

(deftest a-node-is-still-a-map-and-never-prints-its-state
  (with-open [cluster (clusters/start 1 {:reducer (fn [_ entry _] [entry nil])})]
    (let [node (doto (qt/node cluster "a") (raft/submit!! "classified"))]
      (doseq [print [str pr-str print-str #(with-out-str (pprint/pprint {:node %})) #(pr-str (datafy/datafy %))]]
        (is (re-find #"quorate.raft.Node" (print node)))
        (is (not (str/includes? (print node) "classified"))))
      (testing "with further keys"
        (is (= ["classified" 1 "a"] ((juxt deref :mine #(% :this-server)) (assoc node :mine 1))))))))
