(ns quorate.data-directory-test
  "A node whose data directory is deleted while it runs."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.backup :as backup]
            [quorate.clusters :as clusters :refer [error-of eventually]]
            [quorate.kv :as kv]
            [quorate.raft :as raft]
            [quorate.ring :as ring]
            [quorate.spi :as spi])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private large "sled keeps it in a file that the first read opens." (.repeat "x" 2000))

(defn- store [storage]
  {:open   #(kv/open (assoc % :storage storage))
   :write! #(do (kv/put!! % :large large {:if-absent? true}) (kv/add!! % :n 1))
   :read   #(when (= large (:value (kv/get!! % :large))) (:value (kv/get!! % :n)))})

(defn- count-entries [n _entry _context]
  [(inc (long n)) :ok])

(def ^:private kinds
  {:sled    (store :sled)
   :fjall   (store :fjall)
   :reducer {:open   #(raft/start (assoc % :reducer count-entries :initial-state 0))
             :write! #(raft/submit!! % 1)
             :read   #(do (raft/sync %) (raft/state %))}})

;; Such a node acknowledged writes into files without names, and its next start was that of a new, empty cluster.
(deftest a-lone-node-refuses-writes-and-its-backup-has-all-that-it-acknowledged
  (doseq [[kind {:keys [open write! read]}] kinds]
    (testing kind
      (clusters/with-directory
        (fn [root]
          (let [errors (atom #{})
                config {:this-server "a", :servers ["a"], :log-bytes clusters/log-bytes, :log-level :error
                        :default-command-timeout 60000, :error-fn #(swap! errors conj (:where %))}
                [lost saved restored] (map #(io/file root %) ["lost" "backup" "restored"])]
            (with-open [^Closeable node (open (assoc config :log-directory lost))]
              (write! node)
              (when (not= :reducer kind)
                (kv/compact!! node))
              (write! node)
              (clusters/delete-tree lost)
              (is (eventually #(contains? @errors :log-deleted)))
              (is (re-find #"was deleted or moved" (:problem (raft/status node))))
              (is (= :raft/unavailable (error-of (write! node))))
              (backup/save! node saved))
            (backup/restore! saved restored)
            (with-open [^Closeable node (open (assoc config :log-directory restored))]
              (is (eventually 20 #(= 2 (read node)))))))))))

;; No server could pass the barrier of the backup that its own message recommended.
(deftest a-cluster-that-loses-every-directory-can-be-saved
  (clusters/with-directory
    (fn [root]
      (let [[lost saved restored] (map #(io/file root %) ["lost" "backup" "restored"])
            open                  #(kv/open (assoc % :log-directory (io/file lost (:this-server %))))]
        (clusters/with-nodes ["a" "b"] open kv/close
          (fn [{node "a"}]
            (kv/put!! node :k 1)
            (clusters/delete-tree lost)
            (eventually #(spi/last-resort? node))
            (is (:disputed? (backup/save! node saved)))
            (let [handler (ring/handler node {:allow-local? true})]
              (is (= 200 (:status (handler {:request-method :get, :uri "/_backup", :remote-addr "127.0.0.1"
                                            :headers {"host" "localhost"}})))))))
        (backup/restore! saved restored)
        (with-open [^Closeable node (kv/open {:this-server "a", :servers ["a"], :log-directory restored
                                              :log-bytes clusters/log-bytes})]
          (is (= 1 (:value (kv/get!! node :k {:timeout-ms 60000})))))))))
