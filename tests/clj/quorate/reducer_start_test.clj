(ns quorate.reducer-start-test
  "What a reducer's node shows while it loads its snapshot, and who is told when a snapshot fails."
  (:require [clojure.string :as str]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [error-of eventually failure]]
            [quorate.logged :as logged]
            [quorate.raft :as raft]
            [quorate.test :as qt]))

(set! *warn-on-reflection* true)

(defrecord Ban [user])

(defn- start ^java.io.Closeable [directory before-reading more]
  (raft/start (merge {:this-server "a", :servers ["a"], :log-directory directory, :log-bytes clusters/log-bytes
                      :log-level :error, :default-command-timeout 30000
                      :initial-state #{}
                      :reducer (fn [bans user _ctx] [(conj bans (->Ban user)) :ok])
                      :readers {(symbol (.getName Ban)) (fn [fields] (before-reading) (map->Ban fields))}}
                     more)))

(defn- with-snapshot
  "Calls `f` with the directory of a node that has banned one user."
  [f]
  (clusters/with-directory
   (fn [directory]
     (with-open [node (start directory (fn []) {})]
       (raft/submit!! node "mallory"))
     (f directory))))

(def ^:private banned #{(->Ban "mallory")})

;; `start` returned at once, and `state` was the initial state for as long as the snapshot took to load.
(deftest start-waits-for-the-snapshot
  (with-snapshot
    (fn [directory]
      (with-open [node (start directory #(Thread/sleep 500) {})]
        (is (= banned (raft/state node)))))))

(deftest the-initial-state-is-not-shown-while-the-snapshot-loads
  (with-snapshot
    (fn [directory]
      (let [release (promise)
            changes (atom [])]
        (with-open [node (start directory #(deref release) {:snapshot-timeout-ms 1000})]
          (add-watch node :k (fn [_ _ old new] (swap! changes conj [old new])))
          (is (= :raft/unavailable (error-of (raft/state node)) (error-of @node)))
          (deliver release true)
          (is (= banned (raft/state node {:consistency :linearizable})))
          (is (= [[nil banned]] (eventually #(seq @changes)))))))))

(deftest a-snapshot-that-cannot-be-loaded-leaves-no-state
  (with-snapshot
    (fn [directory]
      (let [errors (atom [])]
        (with-open [node (start directory #(throw (ex-info "Obsolete" {})) {:error-fn #(swap! errors conj %)})]
          (is (= :raft/unavailable (error-of (raft/state node))))
          (is (eventually #(str/includes? (:message (failure (raft/state node))) "fails while installing a snapshot")))
          (is (= :snapshot (:where (eventually #(first @errors))))))))))

(deftest a-new-server-that-cannot-load-the-snapshot-that-it-was-sent-has-no-state
  (let [configs (atom {})
        broken? (atom true)
        changes (atom [])
        start!  (fn ^java.io.Closeable [config before-reading]
                  (start (:log-directory config) before-reading (assoc config :machine-version 1)))]
    (clusters/with-nodes
      ["a" "b" "c"]
      (fn [config] (swap! configs assoc (:this-server config) config) (start! config (fn [])))
      raft/close
      (fn [{:strs [a b c]}]
        (raft/submit!! a "mallory" {:timeout-ms 60000})
        (run! (fn [node] (raft/sync node {:timeout-ms 60000}) @(raft/snapshot! node)) [a b])
        (raft/close c)
        (let [failed (promise)
              config (-> (@configs "c")
                         (assoc :join? true, :error-fn #(when (= :snapshot (:where %)) (deliver failed true)))
                         (update :log-directory str "-new"))]
          (with-open [^java.io.Closeable node (start! config #(when @broken? (throw (ex-info "Obsolete" {}))))]
            (add-watch node :k (fn [_ _ _ new] (swap! changes conj new)))
            (is (deref failed 60000 false))
            (is (= :raft/unavailable (error-of @node)))
            (is (re-find #"fails while installing a snapshot" (str (:message (failure (raft/state node))))))
            (is (re-find #"fails while installing a snapshot" (eventually #(:out-of-service (raft/status node)))))
            (reset! broken? false)
            (eventually #(not (:out-of-service (raft/status node))))
            (is (= banned (raft/state node {:consistency :linearizable, :timeout-ms 60000})))
            (is (= [banned] (eventually #(seq @changes))))))))))

(deftest a-failed-snapshot-is-passed-to-the-error-fn
  (let [errors (atom [])]
    (with-open [cluster (clusters/start 1 {:reducer  (fn [_ _ _] [{:f inc} nil])
                                           :error-fn #(swap! errors conj %)})]
      (let [node (doto (qt/node cluster "a") (raft/submit!! 1))]
        (is (error-of @(raft/snapshot! node)))
        (let [{:keys [where index error]} (eventually #(first @errors))]
          (is (= [:snapshot 1 [:f]] [where index (:path (ex-data error))])))))))

(deftest an-initial-state-that-cannot-be-snapshotted-starts-with-a-warning
  (doseq [[bids warns?] [[(sorted-map-by >) true] [(sorted-map) false]]]
    (logged/with-warnings
      (fn [warnings]
        (with-open [cluster (clusters/start 1 {:reducer (fn [book _ _] [book :ok]), :initial-state {:bids bids}})]
          (is (= warns? (boolean (some #(re-find #":initial-state of a cannot be written.*:bids" %) @warnings))))
          (is (= :ok (raft/submit!! (qt/node cluster "a") 1))))))))
