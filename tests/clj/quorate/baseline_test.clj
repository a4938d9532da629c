(ns quorate.baseline-test
  "A new cluster has every feature at once, and no state machine is snapshotted below the baseline cluster version."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [eventually failure]]
            [quorate.fluree.nodes :refer [in-directory]]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.node :as node]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(defn- one-of-three
  "Returns a function from a server's name to its configuration."
  [directory]
  (let [servers (zipmap ["a" "b" "c"] (clusters/free-addresses 3))]
    #(fixtures/config directory % {:this-server %, :servers servers, :timeout-ms clusters/election-ms})))

;; A silent member counted as release 0.2.0, so the cluster refused TTLs until its last server had started.
(deftest new-servers-wait-for-the-last-and-have-every-feature-although-it-is-lost-at-once
  (in-directory [root]
    (let [config (one-of-three root)]
      (with-open [a (kv/open (config "a"))
                  _ (kv/open (config "b"))]
        (is (eventually #(re-find #"no answer from c\." (str (:waiting-for (raft/status a))))))
        (with-open [_ (kv/open (assoc (config "c") :join? true))]
          (is (eventually #(:cluster-id (raft/status a)))))
        (is (:succeeded? (kv/put!! a "session" 1 {:ttl-ms 60000})))))))

(defn- counter ^Closeable [directory more]
  (raft/start (fixtures/config directory "counter" (merge {:initial-state 0, :reducer fixtures/sum} more))))

(defmacro ^:private at-version
  "Evaluates `body` while every node seems to have applied the cluster version in the atom `version`."
  [version & body]
  `(let [version# ~version]
     (with-redefs [node/cluster-version (fn ^long [_#] (long @version#))]
       ~@body)))

(def ^:private earlier (dec abi/baseline-cluster-version))

(deftest a-requested-snapshot-waits-for-the-baseline
  (in-directory [root]
    (let [version (atom earlier)]
      (at-version version
        (with-open [node (counter root nil)]
          (raft/submit!! node 1)
          (doseq [request! [#(deref (raft/snapshot! node %)) #(backup/save! node (io/file root "backup") %)]
                  :let [{:keys [error message]} (failure (request! {:timeout-ms 50}))]]
            (is (= :raft/unavailable error))
            (is (re-find #"no snapshot until it has applied cluster version 4" (str message))))
          (let [waiting (raft/snapshot! node)]
            (is (= [false 0] [(future-done? waiting) (:snapshot-index (raft/status node))]))
            (swap! version inc)
            (is (= 1 @waiting))))))))

(deftest closing-below-the-baseline-leaves-no-snapshot-and-ends-a-wait-for-one
  (in-directory [root]
    (at-version (atom earlier)
      (let [waiting (with-open [node (counter root nil)]
                      (raft/submit!! node 1)
                      (raft/snapshot! node))]
        (is (= :raft/shutdown (:error (failure (deref waiting 30000 nil)))))))
    (with-open [node (counter root nil)]
      (is (= [0 1] [(:snapshot-index (raft/status node)) (raft/state node {:consistency :linearizable})])))))

(deftest a-periodic-snapshot-is-put-off-until-the-baseline
  (in-directory [root]
    (let [version (atom earlier)]
      (at-version version
        (with-open [node (counter root {:snapshot-threshold 1})]
          (raft/submit!! node 1)
          (is (eventually #(re-find #"cluster version 4" (str (:problem (raft/status node))))))
          (is (= 0 (:snapshot-index (raft/status node))))
          (swap! version inc)
          (is (eventually #(= 1 (:snapshot-index (raft/status node))))))))))

;; Recovery takes its snapshot before consensus starts, so it could never wait for the version to rise.
(deftest an-old-reducer-is-recovered-with-its-types
  (let [reducer (fn [state n _] [(-> state (update :sum + n) (assoc :last (float n))) nil])
        types   (atom #{})]
    (doseq [release (fixtures/releases)]
      (fixtures/with-data
       release
       (fn [directory]
         (backup/recover! (io/file directory "reducer") {:revision 5000000000000000})
         (with-open [node (raft/start (fixtures/config directory "reducer" {:reducer reducer}))]
           (let [state (raft/state node {:consistency :linearizable})]
             (is (= 124850 (:sum state)) (str release))
             (is (<= 5000000000000000 (:snapshot-index (raft/status node))) (str release))
             (swap! types conj (class (:last state))))))))
    (is (= #{Float} (disj @types Long)) "a Long is from a release's own snapshot, a Float from entries after it")))
