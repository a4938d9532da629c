(ns quorate.machine-kinds-test
  "A server cannot join a cluster that has another kind of state machine."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec :as codec]
            [quorate.impl.machine :as machine]
            [quorate.kv :as kv]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(def ^:private plain {:state-machine (fn [_ _] true)})

(def ^:private kinds
  {"reducer"
   {:reducer (fn [state _ _] [state true]), :initial-state {}}

   "state machine with README-style snapshots"
   (assoc plain :snapshot-reify (fn [] {}), :snapshot-write (fn [_ _]), :snapshot-install (fn [_ _])
          :snapshot-xfer (fn [_ _]))

   "state machine with source-style snapshots"
   (assoc plain :snapshot-reify (fn [_]), :snapshot-write (fn [_ done] (done)), :snapshot-install (fn [_])
          :snapshot-xfer (fn [_ _] {:parts 1, :data (byte-array 1)}))

   "state machine"
   plain

   "key-value store"
   {:machine :kv}})

(def ^:private readme (kinds "state machine with README-style snapshots"))

(defn- start ^java.io.Closeable [root server servers machine]
  (raft/start (merge {:this-server server, :servers servers, :log-directory (io/file root server), :log-level :error
                      :log-bytes clusters/log-bytes, :default-command-timeout 30000}
                     machine)))

(defn- problem [node]
  (str (eventually #(:problem (raft/status node)))))

;; A reducer joined, became a voter, and took the marker of a user's snapshot for its state.
(deftest a-server-of-another-kind-is-refused-with-the-reason
  (doseq [kind ["reducer" "state machine with README-style snapshots" "key-value store"]]
    (in-directory [root]
      (let [[a b] (clusters/free-addresses 2)]
        (with-open [member (start root "a" {"a" a} (kinds kind))]
          (if (= "key-value store" kind) (kv/put!! (kv/attach member) :k 1) (raft/submit!! member :entry))
          @(raft/snapshot! member)
          (doseq [[other machine] (dissoc kinds kind)]
            (with-open [joiner (start root "b" {"a" a, "b" b} machine)]
              (is (re-find (re-pattern (str "\"b\" has a " other ".*, but \"a\" has a " kind ".*start a new cluster"))
                           (problem joiner)))
              (is (= ["a"] (map :name (:members (raft/status member)))))))
          (testing "and joins with the right one, in the same directory"
            (with-open [joiner (start root "b" {"a" a, "b" b} (kinds kind))]
              (is (eventually #(clusters/formed? [member joiner]))))))))))

(deftest a-reducer-joins-a-state-machine-without-snapshots-unless-that-is-forbidden
  (in-directory [root]
    (let [[a b] (clusters/free-addresses 2)]
      (with-open [member (start root "a" {"a" a} (kinds "state machine"))]
        (raft/submit!! member :entry)
        (with-open [joiner (start root "b" {"a" a, "b" b} (assoc (kinds "reducer") :strict-kind? true))]
          (is (re-find #"need the same kind" (problem joiner))))
        (with-open [joiner (start root "b" {"a" a, "b" b} (kinds "reducer"))]
          (is (eventually #(clusters/formed? [member joiner])))
          (is (true? (raft/submit!! joiner :entry))))))))

(deftest a-group-of-different-kinds-does-not-bootstrap
  (clusters/with-nodes ["a" "b"] #(raft/start (merge % plain)) raft/close
    (fn [{:strs [a b]}]
      (doseq [group [(raft/start-group a :mixed readme)
                     (raft/start-group b :mixed (kinds "state machine with source-style snapshots"))]]
        (is (re-find #"need the same kind" (problem group)))
        (is (nil? (:cluster-id (raft/status group))))))))

;; A leader of release 0.4.0 names no kind, so its snapshot can arrive in the same way.
(deftest a-reducer-refuses-the-snapshot-of-a-state-machine
  (in-directory [root]
    (with-open [node (start root "a" ["a"] readme)]
      (raft/submit!! node :entry)
      @(raft/snapshot! node))
    (let [file (first (filter #(re-find #"\.snap$" (str %)) (file-seq root)))]
      (backup/restore! file (io/file root "b"))
      (with-open [node (start root "b" ["b"] (kinds "reducer"))]
        (is (eventually #(re-find #"snapshot of a :state-machine, but this node has a :reducer.*start a new cluster"
                                  (str (:problem (raft/status node))))))
        (is (= {} (machine/current (:machine (:quorate.raft/runtime node)))))))))

(deftest a-reducer-accepts-any-other-state
  (in-directory [root]
    (doseq [state [(sorted-map 1 2) {:quorate/snapshot 1} {:kind :readme, :index 1} nil]
            :let [file (str (io/file root "state"))
                  m    (machine/reducer-machine "n" nil ::initial)]]
      (codec/write-file! state file)
      (machine/replace! m file 1)
      (is (= state (machine/current m))))))
