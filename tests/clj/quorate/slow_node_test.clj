(ns quorate.slow-node-test
  "A node that is catching up neither fails nor slows down its callers."
  (:require [clojure.test :refer [deftest is use-fixtures]]
            [quorate.impl.kv.notices :as notices]
            [quorate.impl.node :as node]
            [quorate.impl.node.coordination :as coordination]
            [quorate.kv :as kv]
            [quorate.locks :as l]
            [quorate.test :as qt])
  (:import (java.util ArrayList)))

(set! *warn-on-reflection* true)

(def ^:private ^:dynamic *store* nil)

(use-fixtures :once (fn [run]
                      (with-open [cluster (qt/cluster 1 {:default-command-timeout 120000, :session-ms 120000})]
                        (binding [*store* (qt/node cluster "a")]
                          (run)))))

(deftest a-leader-ref-opens-while-the-locks-cannot-be-read
  (kv/put!! *store* [:quorate.locks/line :role (random-uuid)] {:server "a", :note nil})
  (let [hasty (assoc-in *store* [:quorate.raft/runtime :config :default-command-timeout] 50)
        seen  (promise)
        late  (promise)]
    (with-open [^java.io.Closeable leader
                (with-redefs [notices/dispatch! (fn [& args] (deliver late args))]
                  (let [leader (l/leader hasty :role)]
                    (is (some? (deref late 120000 nil)))
                    leader))]
      (add-watch leader :seen (fn [_ _ old new] (deliver seen [old (:server new)])))
      (apply notices/dispatch! (deref late 0 nil))
      (is (= [nil "a"] (deref seen 120000 :late)))
      (is (= "a" (:server @leader))))))

(deftest a-key-can-be-reused-before-its-write-completes
  (let [rt       (node/store-runtime *store*)
        tracked  #(:ephemeral-keys (coordination/usage rt))
        reused   (promise)
        written! coordination/written!
        path     (ArrayList. ["path"])
        buffer   (byte-array [1])]
    (kv/put!! *store* [:id (byte-array [2])] 1 {:while-alive? true})
    (with-redefs [coordination/written! (fn [& args] @reused (apply written! args))]
      (let [answers (mapv #(kv/put! *store* % 1) [path [:id buffer]])]
        (.add path (Object.))
        (aset-byte buffer 0 2)
        (deliver reused true)
        (is (every? (comp :succeeded? deref) answers))))
    (is (= 1 (tracked)) "the ephemeral key was not overwritten")))
