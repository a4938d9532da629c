(ns quorate.queries-test
  "`raft/query` on members and clients. The barrier, the grants and the protocol are tested in the engine."
  (:require [clojure.test :refer [are deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.node :as node]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (java.time Instant)
           (java.util Collections Date HashMap List Map Optional TreeMap)
           (java.util.concurrent CountDownLatch)
           (quorate.impl Mutability)))

(set! *warn-on-reflection* true)

(def ^:private patience {:default-command-timeout 30000})

(defn- counter
  "A sum. A query is the key of one of `queries`, functions of the state and the `ctx`."
  [queries]
  (merge patience {:initial-state 0
                   :reducer       (fn [sum n _] [(+ sum n) (+ sum n)])
                   :query         (fn [sum q ctx] ((queries q) sum ctx))}))

(deftest a-query-sees-every-acknowledged-entry-and-adds-none
  (with-open [cluster (clusters/start 3 (assoc (counter {:all vector}) :machine-version 3))]
    (let [askers (conj (mapv #(qt/node cluster %) (qt/servers cluster)) (qt/client cluster))]
      (doseq [i (range 1 6)]
        (raft/submit!! (askers (mod i 4)) 10)
        (doseq [asker askers]
          (is (= [(* 10 i) {:index i, :machine-version 3}] (raft/query!! asker :all)))))
      (doseq [asker askers, consistency [:lease :local]]
        (is (= 50 (first (raft/query!! asker :all {:consistency consistency})))))
      (testing "without a quorum, only a local one is answered"
        (qt/partition! cluster "a")
        (is (= :raft/unavailable (error-of (raft/query!! (askers 0) :all {:timeout-ms 200}))))
        (is (= 50 (first (raft/query!! (askers 0) :all {:consistency :local})))))
      (testing "a snapshot has its index and version"
        (qt/heal! cluster)
        (is (= [50 {:index 5, :machine-version 3}] (raft/query!! (qt/restart! cluster "b") :all)))))))

(deftest a-query-that-throws-or-hangs-fails-alone
  (let [release (CountDownLatch. 1)
        hanging (atom 0)
        queries {:sum   (fn [sum _] sum)
                 :nil   (fn [_ _] nil)
                 :throw (fn [_ _] (throw (StackOverflowError. "too deep")))
                 :lazy  (fn [_ _] (map #(/ 1 %) [0]))
                 :fn    (fn [_ _] inc)
                 :hang  (fn [_ _] (swap! hanging inc) (.await release))}]
    (with-open [cluster (clusters/start 1 (counter queries))]
      (let [node   (qt/node cluster "a")
            client (qt/client cluster)]
        (doseq [asker [node client]]
          (is (= {:error :raft/state-machine, :message "The query failed: too deep"}
                 (select-keys (failure (raft/query!! asker :throw)) [:error :message])))
          (is (re-find #"Divide by zero" (:message (failure (raft/query!! asker :lazy)))))
          (is (nil? (raft/query!! asker :nil)))
          (is (= :raft/unavailable (error-of (raft/query!! asker :hang {:timeout-ms 200}))))
          (is (= (raft/submit!! asker 1) (raft/query!! asker :sum)) "neither entries nor other queries wait for it")
          (is (= :raft/invalid (error-of (raft/query asker :sum {:consistency :strong})))))
        (is (= :raft/no-result (error-of (raft/query!! client :fn))))
        (is (= :raft/unreadable (error-of (raft/query client inc))))
        (testing "closing fails one that is running"
          (let [before  @hanging
                pending (raft/query node :hang)]
            (eventually #(< before @hanging))
            (let [closing (future (raft/close node))]
              (is (= :raft/shutdown (error-of @pending)))
              (.countDown release)
              @closing))
          (is (= :raft/shutdown (error-of (raft/query!! node :sum {:consistency :local})))))))))

(deftest a-server-that-is-out-of-service-answers-no-query
  (with-open [cluster (clusters/start 1 (counter {:sum (fn [sum _] sum)}))]
    (let [node (qt/node cluster "a")]
      (raft/submit!! node 1)
      (node/control (::raft/runtime node) abi/op-stop-applying (.getBytes "A test has stopped it."))
      (doseq [consistency [:linearizable :local]]
        (is (eventually #(= :raft/unavailable (error-of (raft/query!! node :sum {:consistency consistency})))))))))

(deftest a-query-needs-a-query-function-and-that-a-reducer
  (with-open [cluster (clusters/start 1 (dissoc (counter {}) :query))]
    (doseq [asker [(qt/node cluster "a") (qt/client cluster)]]
      (is (re-find #"has no :query function" (:message (failure (raft/query!! asker :sum)))))))
  (is (= :query (:key (failure (qt/cluster 1 {:state-machine (fn [_ _]), :query (fn [_ _ _])}))))))

(deftest during-an-upgrade-a-query-gets-the-old-state-with-the-old-version
  (let [versions (atom {"a" 1, "b" 1})
        config   #(assoc (counter {:all vector}) :machine-version (@versions %), :migrate (fn [sum _] (* 100 sum)))]
    (with-open [cluster (clusters/start 2 config)]
      (let [upgrade! (fn [server] (swap! versions assoc server 2) (qt/restart! cluster server))]
        (raft/submit!! (qt/node cluster "a") 1)
        (let [a (upgrade! "a")]
          (is (= [1 {:index 1, :machine-version 1}] (raft/query!! a :all)))
          (upgrade! "b")
          (raft/await-machine-version a 2)
          (is (= [100 {:index 1, :machine-version 2}] (raft/query!! a :all))))))))

(deftest a-result-never-mixes-two-versions-of-a-state-that-is-changed-in-place
  (let [node    (promise)
        runs    (atom 0)
        ;; The first `overlaps` runs have an entry applied between their two reads.
        reading (fn [^Map state overlaps _]
                  (let [before (.get state :n)]
                    (when (<= (swap! runs inc) overlaps)
                      (raft/submit!! @node :inc))
                    [before (.get state :n)]))
        config  (merge patience {:initial-state (HashMap. {:n 0})
                                 :reducer       (fn [^Map state _ _] [(doto state (.put :n (inc (.get state :n)))) nil])
                                 :query         reading})]
    (with-open [cluster (clusters/start 1 config)]
      (deliver node (qt/node cluster "a"))
      (is (= [1 1] (raft/query!! @node 1)))
      (is (= {:error :raft/unavailable, :class "java.util.HashMap"}
             (select-keys (failure (raft/query!! (qt/client cluster) Long/MAX_VALUE)) [:error :class]))))))

(deftest an-entry-does-not-disturb-a-query-of-an-immutable-state
  (let [node (promise)]
    (with-open [cluster (clusters/start 1 (counter {:slow (fn [sum _] [sum (raft/submit!! @node 1)])}))]
      (deliver node (qt/node cluster "a"))
      (is (= [0 1] (raft/query!! @node :slow))))))

(defrecord Seat [holder])

(deftest mutable-parts-are-found-wherever-they-are
  (are [found state] (= found (some-> (.find (Mutability.) state) .getTypeName))
    nil                 {:a [1 2.5 "s" #{'x} (sorted-map 1 (->Seat nil))], :at [(Date.) (Instant/now)], :all (range)}
    nil                 (List/of (Map/of 1 (Optional/of 2)) (Collections/unmodifiableMap (TreeMap. {1 2})))
    "long[]"            {:a [(->Seat (long-array 1))]}
    "java.util.TreeMap" #{(list (Optional/of (TreeMap.)))}
    "clojure.lang.Volatile" (Collections/unmodifiableMap {1 (volatile! 1)})
    "clojure.lang.Atom" (List/of (atom 1))))

(deftest a-token-can-be-limited-to-the-queries-or-the-entries-of-a-group
  (clusters/with-directory
   (fn [directory]
     (let [[address] (clusters/free-addresses 1)
           tokens    [{:token "reader", :query-groups ["sums"]} {:token "writer", :submit-groups ["sums"]}
                      {:token "root", :query? true}]
           machine   (counter {:sum (fn [sum _] sum)})
           connect   (fn ^java.io.Closeable [token group]
                       (raft/connect (cond-> (assoc patience :servers [address], :token token)
                                       group (assoc :group group))))]
       (with-open [node (raft/start (merge machine {:this-server "a", :servers ["a"], :log-directory directory
                                                    :log-bytes clusters/log-bytes
                                                    :clients {:listen address, :tokens tokens}}))]
         (raft/start-group node "sums" (assoc machine :log-bytes clusters/log-bytes))
         (let [[reader writer root :as clients] (mapv connect ["reader" "writer" "root"] ["sums" "sums" nil])]
           (try
             (is (= [5 5 0] [(raft/submit!! writer 5) (raft/query!! reader :sum) (raft/query!! root :sum)]))
             (are [call] (= :raft/denied (error-of call))
               (raft/submit!! reader 1)
               (raft/submit!! root 1)
               (raft/query!! writer :sum)
               (connect "reader" nil)
               (connect "root" "sums"))
             (finally (run! raft/close clients)))))))))
