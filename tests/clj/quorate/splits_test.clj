(ns quorate.splits-test
  "Splitting a running store, and what a process has open meanwhile."
  (:require [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.connect.support :as support :refer [awaited]]
            [quorate.data :as d]
            [quorate.kv :as kv]
            [quorate.test :as qt])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private first-split {:force? true, :replicas 1})

(deftest a-split-is-previewed-confirmed-or-refused
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [store   (qt/node cluster "a")
          refused (failure (kv/split!! store "m"))]
      (is (= [:raft/invalid true] ((juxt :error :needs-force?) refused)))
      (is (= (seq (:differences refused)) (:differences (kv/check-split!! store "m"))))
      (is (= [[] nil false] [(kv/partitions store) (kv/split-progress store) (kv/cancel-split!! store)]))
      (is (= [true true true]
             [(kv/split!! store "m" first-split) (kv/split!! store "m") @(kv/raw-split! store "r")]))
      (is (= {:differences []} (kv/check-split!! store "c")))
      (kv/split!! store "c")
      (is (= [[1 nil] [4 "c"] [2 "m"] [3 "r"]] (map (juxt :partition :from) (kv/partitions store))))
      (is (:needs-force? (failure (kv/split!! store [:users 5]))))
      (with-open [client       (qt/client cluster)
                  ^Closeable _ (d/map client :users)]
        (doseq [[words target k opts] [[#"\[:users\]" store [:users 5] {:force? true}]
                                       [#":quorate.locks/line" store [:quorate.locks/line] nil]
                                       [#"nil" store nil nil]
                                       [#":replicas" store "x" {:replicas 256}]
                                       [#"raw key" (kv/raw store) :x nil]
                                       [#"client" client "x" nil]]
                :let [{:keys [error message needs-force?]} (failure (kv/split!! target k opts))]]
          (is (= [:raft/invalid nil] [error needs-force?]))
          (is (re-find words message)))))))

(deftest structures-and-watches-follow-their-keys
  (with-open [cluster (qt/cluster 1 support/config)]
    (let [member (qt/node cluster "a")
          over   (promise)
          use!   (fn [store id]
                   (let [total (d/atom store [:count id] 0), items (d/map store [:items id]), seen (atom [])]
                     (kv/watch! store [:items id] {:prefix? true} #(swap! seen conj (:value %)))
                     (future
                       (loop [n 1]
                         (d/dosync store (swap! items #(assoc % (count %) n)) (d/add! total 1))
                         (cond
                           (not= n @total (count @items)) [n @total @items]
                           (deref over 10 false)          (eventually #(= (range 1 (inc n)) @seen))
                           :else                          (recur (inc n)))))))
          users  [(use! member 1) (use! (qt/client cluster) 2)]]
      (try
        (kv/split!! member [:d] first-split)
        (kv/split!! member [:items 2] {:force? true})
        (finally (deliver over true)))
      (is (= [true true] (mapv awaited users)))
      (is (= (kv/count-keys!! member [:items]) (:count (kv/delete-range!! member [:items])))))))

(deftest a-map-that-is-split-while-its-client-is-disconnected-fails
  (with-open [cluster (qt/cluster 1 (assoc support/config :replicas 1))]
    (let [reports (atom [])
          client  (qt/client cluster {:error-fn #(swap! reports conj %)})
          users   (doto (d/map client :users) (swap! assoc 1 :old 9 :old))
          doomed  (d/map client :doomed)
          intact  (d/map client :visits)
          feed    (d/changes users)
          seen    (atom [])
          uses    {:fresh    #(deref users support/wait-ms nil)
                   :swap     #(swap! users update 9 vector)
                   :count    #(d/dosync client (swap! intact assoc :users (count @users)))
                   :delete   #(deref (d/delete! doomed))
                   :await    #(d/await users)
                   :wait-for #(d/wait-for users empty? support/wait-ms nil)
                   :feed     #(first feed)}
          error   (fn [f] (future (:error (failure (f)))))]
      (add-watch users :seen (fn [_ _ _ new] (swap! seen conj new)))
      (qt/partition! cluster client)
      ;; The server forgets what the client has open.
      (let [store   (qt/restart! cluster "a")
            pending (update-vals uses error)]
        (run! #(kv/split!! store [% 5] {:force? true}) [:users :doomed])
        (kv/txn!! store {:then [[:put [:users 1] :new] [:put [:users 9] :new] [:put [:visits 1] :new]]})
        (qt/heal! cluster)
        (doseq [[k outcome] pending]
          (is (= :raft/cross-partition (awaited outcome)) (str k " during the split"))))
      (doseq [[k f] (assoc uses :deref #(deref users), :open #(d/map client :users)
                           :read #(d/dosync client (get @users 9)))]
        (is (= :raft/cross-partition (awaited (error f))) (str k " after the split")))
      (is (eventually #(some (comp #{[:structure-split :users]} (juxt :where :key)) @reports)))
      (is (= [[] {1 :new} :new] [@seen (awaited intact) (:value (kv/get!! client [:users 9]))])))))

(deftest outages-and-lost-keys-are-reported-for-the-new-partition
  (let [reports (atom [])
        config  (assoc support/config :session-ms 3000, :error-fn #(swap! reports conj %))]
    (with-open [cluster (clusters/start 3 #(cond-> config (= "c" %) (assoc :default-command-timeout 1000)))]
      (let [[a c]    (map #(qt/node cluster %) ["a" "c"])
            patient  {:timeout-ms support/wait-ms}
            reported (fn [where] (filter #(= where (:where %)) @reports))]
        (kv/watch! c "z" nil identity)
        (run! #(kv/put!! c % 1 (assoc patient :while-alive? true)) ["b" "y" "z"])
        (kv/split!! a "m" {:force? true})
        (kv/txn!! c {:then (mapv #(vector :put % 1 {:while-alive? true}) ["c" "x"])} patient)
        (qt/partition! cluster "c")
        (is (eventually (fn [] (some #(re-find #"of partition 2" (ex-message (:error %))) (reported :watch-outage)))))
        (is (eventually #(zero? (kv/count-keys!! a ""))))
        (qt/heal! cluster)
        (is (eventually #(= ["b" "c" "x" "y" "z"] (sort (mapcat :keys (reported :ephemeral-keys-lost))))))))))

(deftest a-split-shows-its-progress-and-can-be-cancelled
  (with-open [cluster (qt/cluster 1 (assoc support/config :replicas 1))]
    (let [store (qt/node cluster "a")]
      (run! deref (mapv #(kv/put! store (str "z" %) (byte-array 10000)) (range 100)))
      (let [split    (kv/split! store "m")
            progress (loop [] (or (kv/split-progress store) (when-not (future-done? split) (Thread/sleep 1) (recur))))
            ;; Cancelling races with the cutover; either outcome must be reported truthfully.
            stopped? (try (kv/cancel-split!! store)
                          (catch clojure.lang.ExceptionInfo e (not (is (= :raft/invalid (:error (ex-data e)))))))]
        (is (contains? #{[1 "m"] [nil nil]} ((juxt :partition :key) progress)))
        (is (= (if stopped? [:raft/unavailable 1] [nil 2]) [(:error (failure @split)) (count (kv/partitions store))])))
      (testing "a cancelled split can be repeated"
        (is (= [true 100] [(kv/split!! store "m") (kv/count-keys!! store "z")]))))))

(deftest a-partition-splits-by-size
  (with-open [cluster (qt/cluster 1 (assoc support/config :replicas 1, :split-bytes 1048576))]
    (let [store (qt/node cluster "a")]
      (run! deref (mapv #(kv/put! store (str "k" %) (byte-array 10000)) (range 150)))
      (is (eventually 120 #(let [sizes (map :bytes (kv/partitions store))]
                             (and (next sizes) (every? (fn [n] (< 0 n 1048576)) sizes)))))
      (is (= 150 (kv/count-keys!! store "k"))))))
