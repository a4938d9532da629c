(ns quorate.partitions-test
  "A partitioned store on four nodes. In the shared cluster, \"d\" has no replica of partitions 2 and 3."
  (:require [clojure.test :refer [deftest is testing use-fixtures]]
            [quorate.clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.view :as view]
            [quorate.kv :as kv]
            [quorate.locks :as locks]
            [quorate.queues :as q]
            [quorate.raft :as raft]
            [quorate.raft.configuration :as configuration]
            [quorate.test :as qt])
  (:import (quorate.impl.data.cache Event)))

(set! *warn-on-reflection* true)

(defn- on [server] (qt/node qt/*cluster* server))

(def ^:private soon {:timeout-ms 60000})

(use-fixtures :once
  (qt/cluster-fixture 4 {:split-at [[:wide 50] "key/m" [:n]], :raw-split-at ["k"], :timeout-ms 1000, :heartbeat-ms 100})
  (fn [tests]
    (run! deref [(kv/move! (on "d") 2 ["a" "b" "c"] soon) (kv/move! (on "d") 3 ["b" "c" "a"] soon)])
    (tests)))

(defmacro ^:private failure
  "The data and the `:message` of what `body` throws."
  [& body]
  `(try ~@body nil (catch clojure.lang.ExceptionInfo e# (assoc (ex-data e#) :message (ex-message e#)))))

(defn- crossing? [words {:keys [error message]}]
  (and (= :raft/cross-partition error) (re-find words message)))

;; ----------------------------------------------------------------------------------------------- configuration

(deftest wrong-settings-are-refused
  (doseq [[k more] [[:replicas {:replicas 0}]
                    [:replicas {:replicas 3, :machine nil, :reducer vector}]
                    [:split-at {:split-at "m"}]
                    [:split-at {:split-at [nil]}]
                    [:split-at {:split-at [{}]}]
                    [:split-at {:split-at [[:quorate.locks/line]]}]
                    [:raw-split-at {:raw-split-at [:m]}]
                    [:raw-split-at {:raw-split-at ["_tokens/"]}]
                    [:split-bytes {:split-bytes 0}]]]
    (is (= k (:key (failure (configuration/checked (merge {:this-server "a", :servers ["a"], :machine :kv} more)))))))
  (is (= :replicas (:key (failure (raft/start-group (on "a") "more" {:machine :kv, :replicas 1}))))))

(deftest split-keys-round-trip
  (doseq [k ["" "a\u0000" :k 0 256 1.5 false [] [:users] [["a"] 0]]]
    (is (= k (split-keys/readable (split-keys/typed k)))))
  (is (= [-1] (vec (split-keys/readable (split-keys/raw (byte-array [-1]))))))
  (is (= [[nil "key/m"] ["key/m" [:n]] [[:n] [:wide 50]] [[:wide 50] "k"] ["k" nil]]
         (map (juxt :from :to) (kv/partitions (on "d"))))))

(deftest what-needs-one-log-is-refused
  (let [store (on "a")]
    (doseq [refused [(failure (raft/snapshot! store))
                     (failure (into [] (raft/history store)))
                     (failure (kv/move!! store 65538 nil))
                     (failure (kv/move!! store 2 "a"))
                     (failure (kv/move!! store 2 ["a"]))]]
      (is (= :raft/invalid (:error refused)))
      (is (re-find #"partition" (:message refused))))))

;; -------------------------------------------------------------------------------------------------------- keys

(defn- scanned [store prefix]
  (->> (iteration #(kv/scan!! store prefix (cond-> {:limit 7} % (assoc :after %))) :vf :entries :kf :next)
       (into [] (comp cat (map :key)))))

(deftest ranges-span-split-keys
  (let [store (on "d")
        all   (mapv #(vector :wide %) (range 40 60))
        other [(keyword "wide\u0000") 1]
        seen  (atom [])
        watch (kv/watch! store [:wide] {:prefix? true} #(swap! seen conj ((juxt :type :key) %)))]
    (run! deref (mapv #(kv/put! store % 1) (conj all other)))
    (is (= all (scanned store [:wide]) (into [] (map :key) (kv/entries store [:wide]))))
    (is (= (reverse all) (into [] (map :key) (kv/entries store [:wide] {:reverse? true}))))
    (is (= 20 (kv/count-keys!! store [:wide])))
    (is (= [0 10 10] (mapv #(:count (kv/delete-range!! store [:wide] %))
                           [{:from [:wide 55], :to [:wide 45]} {:from [:wide 45], :to [:wide 55]} nil])))
    (is (kv/get!! store other))
    (is (true? (eventually #(= (sort @seen) (for [type [:delete :put], k all] [type k])))))
    (kv/unwatch! store watch)))

(deftest a-transaction-spans-partitions
  (let [store  (on "d")
        values (fn [] (mapv #(:value (kv/get!! (on "a") %)) ["key/a" "key/z"]))
        txn    {:if   [[:absent "key/b"] [:absent "key/z"]]
                :then [[:put "key/z" 1] [:add "key/a" 2]]
                :else [[:delete "key/a"]]}]
    (is (= {:succeeded? true, :results [{:existed? false} {:value 2}]} (dissoc (kv/txn!! store txn soon) :revision)))
    (is (= [2 1] (values)))
    (is (= [false 1 1] ((juxt :succeeded? :failed-guard (comp :value :current)) (kv/txn!! store txn soon))))
    (is (= [nil 1] (values)))
    (is (:succeeded? @(kv/raw-txn! store {:then [[:delete (.getBytes "a")] [:delete (.getBytes "z")]]} soon)))))

(deftest an-error-names-the-split-key
  (let [store (on "d")]
    (is (crossing? #"\[:wide 50\]" (failure (kv/watch! store [:wide] {:prefix? true, :from-revision 1} identity))))
    (is (crossing? #"\[:wide\] spans the split key \[:wide 50\]" (failure (d/map store :wide))))
    (doseq [error [(failure (kv/watch! store [:wide] {:prefix? true, :from-revision 1} identity))
                   (failure (d/map store :wide))]]
      (is (= {:keys [[:wide]], :border [:wide 50]} (select-keys error [:keys :border]))))))

;; -------------------------------------------------------------------------------------------------- structures

(deftest a-dosync-spans-partitions
  (let [store (on "d")
        left  (d/atom store [:left] 1)
        right (d/atom store [:right] 2)]
    (is (= 3 (d/dosync [store soon] (+ @left @right))))
    (d/dosync [store soon] (d/add! left 1) (d/add! right 1))
    (d/dosync [store soon] (swap! left + @right))
    (is (= [5 3] [@left @right] (map #(:value (kv/get!! (on "a") [%])) [:left :right])))))

(deftest progress-of-one-partition-completes-nothing-in-another
  (let [[left right] (mapv #(d/atom (on "d") [% :mixed] 1) [:left :right])
        [p of-left]  (ref/inside left)
        [_ of-right] (ref/inside right)]
    (locking p
      (cache/arrived! p (cache/owner p of-left) (Event. of-left view/only nil Long/MAX_VALUE (cache/ready of-left)))
      (cache/complete! p (cache/owner p of-right))
      (is (= 1 @left))
      (cache/complete! p (cache/owner p of-left))
      (is (nil? @left)))))

;; A remote poll stays open for one heartbeat and does not cover watches added in the meantime.
(deftest structures-that-were-just-opened-change-together
  (with-open [cluster (qt/cluster 1 {:replicas 1, :heartbeat-ms 400, :timeout-ms 1000})]
    (dotimes [i 3]
      (let [store      (qt/node cluster "a")
            one        (d/atom store [i 1])
            _          (Thread/sleep 450)
            two        (d/atom store [i 2])
            seen       (promise)
            [p source] (ref/inside one)]
        ;; Unlike a watch, an observer runs synchronously with the change, so it cannot wait for a barrier.
        (cache/observe! p source (fn [_] (deliver seen (d/dosync [store {:consistency :local}] [@one @two]))))
        (kv/txn!! store {:then [[:put [i 1] 1] [:put [i 2] 1]]})
        (is (= [1 1] (deref seen 20000 nil)))))))

(defn- numbering
  "Adds entries to a map, each depending on all others, and counts them, until `moved` is done. Returns how many."
  [store moved]
  (let [entries (d/map store :xs soon)
        total   (d/atom store [:xs-total] 0 soon)]
    (loop [n 1]
      (d/dosync [store soon]
        (swap! entries #(assoc % (count %) true))
        (d/add! total 1))
      (is (d/dosync store (= @total (count @entries))))
      (Thread/sleep 20)
      (if (realized? moved) n (recur (inc n))))))

(deftest nothing-is-lost-while-a-partition-moves
  (let [total (d/atom (on "d") [:xs-total] 0)]
    (with-open [feed (d/changes total)]
      (let [moved   (future (mapv #(kv/move!! (on "a") 4 % soon) [["d" "b" "c"] ["a" "b" "c"]]))
            writers (mapv #(future (numbering (on %) moved)) ["a" "d"])
            n       (transduce (map deref) + writers)]
        (is (= [true true] @moved))
        (is (= (range n) (keys @(d/map (on "c") :xs {:sorted? true}))))
        (when (is (= n (deref total 10000 nil)))
          (is (apply <= 0 (reduce (fn [seen [_ new]] (cond-> (conj seen new) (= n new) reduced)) [] feed))))))))

(deftest entries-end-by-themselves
  (let [brief (d/set (on "d") :brief {:ttl-ms 50})]
    (is (= #{1} (swap! brief conj 1)))
    (is (= #{} (d/wait-for brief empty? 20000 nil)))))

;; -------------------------------------------------------------------------------------------- locks and queues

(deftest locks-jobs-and-logs-combine-with-partitioned-keys
  (let [store  (on "d")
        apart  (d/atom store [:apart] 0)
        queue  (doto (q/queue store :mail) (q/put!! 1))
        events (q/log store :events)
        turn   (locks/acquire!! store :turn soon)
        fenced (assoc soon :while turn)]
    (with-open [job (q/take!! queue)]
      (d/dosync [store fenced] (swap! apart + @job) (q/done! job) (q/append! events 10) (q/append! events 100)))
    (dotimes [_ 2]
      (with-open [reader (q/reader events :sum {:auto-commit? false})]
        (let [n (first reader)]
          (d/dosync [store soon] (swap! apart + n) (q/seen! reader)))))
    (is (= [111 0] [@apart (:count @queue)]))
    (let [written (mapv #(:revision (kv/put!! store [:wide %] 1 fenced)) [1 99])]
      (is (= written (mapv #(:mod-revision (kv/get!! store [:wide %])) [1 99]))))
    (is (= 2 (:count (kv/delete-range!! store [:wide] fenced))))
    @(locks/release! turn)
    (is (= :locks/lost (:error (failure (d/dosync [store fenced] (swap! apart inc))))))
    (is (= 111 (deref apart 60000 nil)))))

(deftest a-partition-that-is-down-stops-nothing-else
  (with-open [cluster (qt/cluster 4 {:replicas 1, :split-at ["m"]})]
    (let [store (qt/node cluster "a")]
      (run! deref [(kv/move! store 1 ["d"] soon) (kv/move! store 2 ["b"] soon)])
      (kv/put!! store "a" 1)
      (qt/kill! cluster "d")
      (is (#{:raft/unavailable :raft/command-timeout} (:error (failure (kv/put!! store "a" 1 {:timeout-ms 200})))))
      (with-open [^java.io.Closeable turn (locks/acquire!! store :turn soon)
                  job     (q/take!! (doto (q/queue store :mail) (q/put!! 1)))
                  reader  (q/reader (doto (q/log store :events) (q/append!! 2)) :billing)
                  members (d/members store nil)]
        (is (= [true 1 [2] ["a"]] [(locks/held? turn) @job (into [] (take 1) reader) (keys @members)])))
      (is (= 1 (deref (doto (d/atom store "z" 1) d/await) 10000 nil)))
      (testing "a server hands its partitions over before it is removed"
        (qt/restart! cluster "d")
        (is (true? (deref (raft/remove-server! store "d") 60000 nil)))
        (qt/kill! cluster "d")
        (is (= 1 (:value (kv/get!! store "a")))))
      (testing "all keys, except those of queues and logs, which are in no partition"
        (is (= (kv/count-keys!! store []) (count (scanned store []))))
        (is (= 2 (:count (kv/delete-range!! store nil))))
        (is (= #{"quorate.queues"} (set (map (comp namespace first) (scanned store nil)))))))))
