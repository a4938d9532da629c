(ns quorate.released.values-test
  "The entries, snapshots, backups and recordings of state machines give the values that their release read from them.
  See `quorate.released.store`."
  (:require [clojure.edn :as edn]
            [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.raft :as raft]
            [quorate.released.fixtures :as fixtures]
            [quorate.released.values :as values]
            [quorate.replay :as replay]))

(set! *warn-on-reflection* true)

(defn- with-data [f]
  (doseq [release (fixtures/releases-since "0.5.0")]
    (testing (str release)
      (fixtures/with-data release f))))

(defn- with-node [directory child machine f]
  (with-open [^java.io.Closeable node (raft/start (fixtures/config directory child machine))]
    (raft/sync node)
    (f node)))

(defn- check-samples
  "The value of `:before` is in the release's snapshot. That of `:after` follows it in the log of a killed node."
  [directory state]
  (let [released (edn/read-string (slurp (io/file directory "values.edn") :encoding "UTF-8"))]
    (is (= (set (keys values/samples)) (set (keys released))))
    (doseq [k [:before :after], [kind expected] released]
      (is (= expected (values/described (get-in state [k kind]))) (str k " " kind)))))

(defn- check-reducer [directory child]
  (with-node directory child values/machine
    (fn [node]
      (let [state (raft/state node)]
        (check-samples directory state)
        (is (= {:float (float 0.1), :int 7, :list [1 2], :context #{:id :index :seed :term :time-ms}}
               (:computed-before state)
               (:computed-after state)))))))

(deftest a-reducer-gets-the-released-values
  (with-data
    (fn [directory]
      (backup/restore! (str directory "/values.backup") (str directory "/values-restored"))
      ;; Closing takes a snapshot, so the second start reads what this release has written.
      (doseq [child ["values-closed" "values-killed" "values-restored"], start [:first :second]]
        (testing (str child " " start)
          (check-reducer directory child))))))

(deftest a-migrated-reducer-keeps-its-version-and-its-types
  (doseq [release (fixtures/releases-since "0.6.0")]
    (fixtures/with-data
     release
     (fn [directory]
       (backup/restore! (str directory "/ledger.backup") (str directory "/ledger-restored"))
       (doseq [[child balance] {"ledger-killed" 25.00M, "ledger-restored" 15.00M}]
         (with-node directory child (assoc (values/versioned 2) :initial-state {})
           #(is (= (values/described {:accounts   (into (sorted-map 0 balance) (for [i (range 1 10)] [i 15.00M]))
                                      :rate       (float 0.1), :limit (int 7)
                                      :migrations [2]})
                   (values/described (raft/state %)))
                child)))))))

(deftest a-state-machine-gets-the-released-values
  (with-data
    (fn [directory]
      (let [state (atom {})]
        (with-node directory "values-state-machine" (values/state-machine state)
          (fn [_] (check-samples directory @state)))))))

(deftest a-recording-replays-with-the-released-digests
  (with-data
    #(is (= {:ok? true, :entries 4}
            (select-keys (replay/run (str % "/values.rec") values/reducer values/types) [:ok? :entries])))))
