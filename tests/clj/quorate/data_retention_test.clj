(ns quorate.data-retention-test
  "What a process remembers of closed structures and ephemeral keys, and which writes renew a TTL."
  (:require [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.data :as d]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(def ^:private config {:default-command-timeout 60000, :session-ms 600000, :log-level :error})

(defn- close! [^java.io.Closeable x] (.close x))

(deftest using-closed-references-respects-the-lingering-cap
  (with-redefs [handle/sweep-ms 3600000, handle/lingering-max 3]
    (with-open [cluster (qt/cluster 1 config)]
      (let [store (qt/node cluster "a")
            refs  (mapv #(doto (d/atom store % 1) close!) (range 9))]
        (doseq [use [#(deref % 60000 :late) deref #(d/wait-for % pos? 60000 :late)]]
          (is (= [9 3] [(reduce + (map use refs)) (count (d/opened store))])))
        (is (= 18 (d/dosync store (reduce + (mapv #(swap! % inc) refs)))))))))

(deftest assoc-on-a-transient-renews-a-ttl-but-update-vals-does-not
  (with-open [cluster (qt/cluster 1 config)]
    (let [store    (qt/node cluster "a")
          m        (doto (d/map store :m {:ttl-ms 600000}) (reset! {:k 1}))
          revision #(:mod-revision (kv/get!! store [:m :k]))
          renews?  #(< (revision) (do (swap! m %) (revision)))]
      (is (renews? #(persistent! (assoc! (transient %) :k (count %)))))
      (is (renews? #(persistent! (reduce-kv assoc! (transient %) %))))
      (is (not (renews? #(update-vals % identity)))))))

(deftest only-the-first-opening-needs-a-quorum
  (with-open [cluster (clusters/start 2 config)]
    (let [store (qt/node cluster "a")]
      (run! close! [(d/map store :filled) (d/atom store :empty)])
      (kv/put!! store [:filled :k] 1)
      (is (= [1 []] [(:value (kv/get!! store [:filled :k])) (d/opened store)]))
      (qt/partition! cluster "a")
      (is (= [{:k 1} nil] [@(d/map store :filled) @(d/atom store :empty)]))
      (is (thrown? clojure.lang.ExceptionInfo (d/map store :other {:timeout-ms 300})))
      (qt/heal! cluster))))

(deftest deleted-ephemeral-keys-are-forgotten-however-many-there-were
  (let [reports (atom [])]
    (with-open [cluster (clusters/start 2 (assoc config :error-fn #(swap! reports conj (:where %))))]
      (let [[a b]   (map #(qt/node cluster %) ["a" "b"])
            tracked #(:ephemeral-keys (coordination/usage (node/store-runtime a)))
            write!  (fn [k n] (kv/txn!! a {:then (for [i (range n)] [:put [k i] 1 {:while-alive? true}])}))]
        (write! :own 1100)
        (kv/delete-range!! a [:own])
        (is (eventually #(= 0 (tracked))))
        (write! :others 1000)
        (kv/delete-range!! b [:others])
        (write! :kept 100)
        (is (eventually #(= 100 (tracked))))
        (is (not-any? #{:ephemeral-keys-lost} @reports))))))
