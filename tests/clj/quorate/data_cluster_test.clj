(ns quorate.data-cluster-test
  "quorate.data on three in-process nodes, with failures."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.data :as d]
            [quorate.fluree.bus :as bus]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.subscription :as subscription]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.test :as qt])
  (:import (clojure.lang ExceptionInfo)))

(set! *warn-on-reflection* true)

(defn- open-hasty
  "An atom with a short timeout. That also applies to opening it, which may therefore take several attempts."
  [store k timeout-ms]
  (eventually #(d/atom store k nil {:timeout-ms timeout-ms})))

(deftest three-nodes-share-and-lose-two
  (clusters/with-nodes ["a" "b" "c"] (fn [config] (kv/open (assoc config :default-command-timeout 20000))) kv/close
    (fn [stores]
      (let [[leader b c :as all] (sort-by (complement raft/leader?) (vals stores))
            refs (mapv #(d/atom % :count {:node (:name (raft/status %))}) all)
            maps (mapv #(d/map % :entries {:timeout-ms 20000}) all)
            seen (atom [])]
        (testing "two nodes that begin with different values: the first one's counts"
          (is (= 1 (count (set (map #(deref % 20000 :late) refs))))))
        (testing "a change on one node is seen on the others, in order"
          (reset! (refs 0) 0)
          (is (= 0 (deref (refs 2) 20000 :late)))
          (add-watch (refs 2) :me (fn [_ _ old new] (swap! seen conj [old new])))
          (run! deref (mapv (fn [r] (future (dotimes [_ 30] (swap! r inc)))) refs))
          (is (= 90 (deref (refs 1) 20000 :late)))
          (d/await (refs 2))
          (is (= [0 90] [(ffirst @seen) (second (peek @seen))]))
          (is (every? (fn [[[_ a] [b _]]] (= a b)) (partition 2 1 @seen))))
        (testing "each node writes its own entries, without a conflict"
          (run! deref (map-indexed (fn [i m] (future (dotimes [j 30] (swap! m assoc [i j] (* i j))))) maps))
          (is (= 90 (count (deref (maps 1) 20000 nil)))))
        (testing "the leader is lost: the others go on"
          (clusters/lose! leader)
          (is (= 91 (swap! (refs 1) inc)))
          (is (= 91 (deref (refs 2) 20000 :late)))
          (is (= 1 (d/dosync b (swap! (maps 1) assoc :one 1) (get @(maps 1) :one)))))
        (testing "no quorum: what is known can be read, and nothing else"
          (let [short-of-time (open-hasty c :count 1000)]
            (kv/close b)
            (is (= 91 @(refs 2)))
            (is (= :nobody-knows (deref (refs 2) 300 :nobody-knows)))
            (is (contains? #{:raft/unavailable :raft/command-timeout} (error-of (swap! short-of-time inc))))
            (is (= 91 @(refs 2)))
            (is (contains? #{:raft/unavailable :raft/command-timeout}
                           (error-of (d/atom c :other nil {:timeout-ms 500}))))))))))

(defn- with-network
  "Calls `(f network nodes)` with three nodes whose messages go through `network`, which can cut them off. `nodes` maps
  names to stores."
  [f]
  (let [servers ["a" "b" "c"]
        network (bus/bus 1 {})]
    (clusters/with-directory
     (fn [directory]
       (try
         (doseq [server servers]
           (swap! (:nodes network) assoc server
                  (kv/open {:this-server server, :servers servers, :log-directory (io/file directory server),
                            :log-level :error
                            :send-rpc-fn (bus/source-style network), :timeout-ms 1000, :heartbeat-ms 150
                            :snapshot-threshold 40, :log-keep-entries 5, :default-command-timeout 30000})))
         (is (eventually #(clusters/formed? (vals @(:nodes network)))))
         (f network @(:nodes network))
         (finally
           (run! kv/close (vals @(:nodes network)))
           (bus/stop! network)))))))

(deftest a-connection-lost-during-a-change
  (with-open [cluster (clusters/start 3 {:timeout-ms 1000, :default-command-timeout 30000})]
    (let [nodes #(qt/node cluster %)
          a     (d/atom (nodes "a") :n 0)]
      (testing "a change that has time takes effect once"
        (let [changes (future (dotimes [_ 60] (swap! a inc)))]
          (dotimes [i 6]
            (qt/partition! cluster (nth ["a" "b" "c"] (mod i 3)))
            (Thread/sleep 150)
            (qt/heal! cluster)
            (Thread/sleep 150))
          (is (nil? (deref changes 60000 :late)))
          (is (= 60 @a (deref (d/atom (nodes "b") :n) 30000 :late)))))
      (testing "for one that has none, the cluster tells later what became of it"
        (let [hasty (open-hasty (nodes "a") :n 500)]
          (qt/partition! cluster "a")
          (let [{:keys [error id]} (try (swap! hasty inc) nil (catch ExceptionInfo e (ex-data e)))]
            (is (contains? #{:raft/command-timeout :raft/unavailable} error))
            (is (= 60 @a))
            (qt/heal! cluster)
            (let [{:keys [outcome]} (eventually #(let [found (raft/outcome (nodes "a") id)]
                                                   (when-not (= :pending (:outcome found)) found)))]
              (is (contains? (cond-> #{:applied :never} (clusters/client? (nodes "a")) (conj :unknown)) outcome))
              (is (contains? ({:applied #{61}, :never #{60}, :unknown #{60 61}} outcome)
                             (deref a 30000 :late))))))))))

(deftest ^{:members-only "a replica installs a snapshot"} what-a-node-missed-is-one-change
  ;; The others have compacted the entries it missed, so it installs a snapshot and its watches lose events.
  (with-network
    (fn [{:keys [cut]} nodes]
      (let [[leader away & _ :as servers] (sort-by #(not (raft/leader? (nodes %))) (keys nodes))
            here  (d/atom (nodes leader) :n 0)
            m     (d/map (nodes leader) :m)
            there (d/atom (nodes away) :n)
            m2    (d/map (nodes away) :m)
            seen  (atom [])]
        (swap! m assoc :old 1)
        (is (= 1 (:old (deref m2 30000 nil))))
        (add-watch there :me (fn [_ _ old new] (swap! seen conj [old new])))
        (reset! cut #{away})
        (let [has (:last-log-index (raft/status (nodes away)))]
          (swap! m dissoc :old)
          (dotimes [i 300] (swap! here inc) (swap! m assoc i i))
          (is (= 0 @there))
          (is (eventually (fn [] (every? #(some-> (:purged-log-index (raft/status (nodes %))) (> (+ 10 (long has))))
                                         (remove #{away} servers))))))
        (reset! cut #{})
        (is (= 301 (deref (future (swap! there inc)) 60000 :late)))
        (is (= 301 @there))
        (is (= (zipmap (range 300) (range)) (deref m2 30000 nil)))
        (d/await there)
        (is (= [0 301] [(ffirst @seen) (second (peek @seen))]))
        (is (every? (fn [[[_ a] [b _]]] (= a b)) (partition 2 1 @seen)))
        (is (some (fn [[old new]] (< 10 (- (long new) (long old)))) @seen) "the snapshot is one change")))))

(deftest closing-frees-who-waits-until-a-structure-is-loaded-again
  (clusters/with-nodes
    ["a" "b" "c"] kv/open kv/close
    (fn [{:strs [a b c]}]
      (let [[p source] (ref/inside (d/map a :users))
            catch-up!  #(future (subscription/catch-up! p source Long/MAX_VALUE) :free)]
        (run! kv/close [b c])
        (let [waiting (catch-up!)]
          (is (= :waits (deref waiting 300 :waits)) "without a majority")
          (kv/close a)
          (is (= :free (deref waiting 20000 :waits))))
        (is (= :free (deref (catch-up!) 20000 :waits)) "also after the close")))))

(deftest a-change-fails-in-time-while-its-structure-is-loaded-again-without-a-majority
  (clusters/with-nodes
    ["a" "b" "c"] kv/open kv/close
    (fn [{:strs [a b c]}]
      (let [users      (d/map a :users {:timeout-ms 3000})
            [p source] (ref/inside users)]
        (run! kv/close [b c])
        (is (= :waits (deref (future (subscription/catch-up! p source Long/MAX_VALUE)) 300 :waits)))
        (is (contains? #{:raft/unavailable :raft/command-timeout}
                       (deref (future (try (swap! users assoc "ada" 1) (catch ExceptionInfo e (:error (ex-data e)))))
                              20000 :waits)))))))
