(ns quorate.entry-order-test
  "One thread's entries are applied in the order of their submission."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

(defn- start [directory servers server]
  (raft/start {:this-server server, :servers servers, :log-directory (io/file directory server), :log-level :error
               :log-bytes clusters/log-bytes, :default-command-timeout 120000
               ;; An election because of load would be a failure, which may reorder entries.
               :timeout-ms 2000
               :initial-state {}, :reducer (fn [seen [from n] _] [(update seen from (fnil conj []) n) true])}))

(deftest entries-keep-their-order-at-bootstrap-and-through-transfers
  (clusters/with-directory
   (fn [directory]
     (let [names   ["a" "b" "c"]
           servers (zipmap names (clusters/free-addresses 3))
           nodes   (zipmap names (map #(start directory servers %) names))
           stop    (promise)
           writer  (fn [[server node]]
                     (future
                       (loop [n 0]
                         (if (or (realized? stop) (= 30000 n))
                           (do @(raft/submit node [server n]) (inc n))
                           (do (raft/new-entry node [server n] identity)
                               (Thread/sleep 1)
                               (recur (inc n)))))))
           writers (mapv writer nodes)]
       (try
         (is (eventually #(clusters/formed? (vals nodes))))
         (doseq [server (concat names names)]
           @(raft/transfer-leader! (nodes server) server)
           (raft/sync (nodes server)))
         (deliver stop true)
         (doseq [[server submitted] (map vector (keys nodes) (map deref writers))]
           (let [applied (get (raft/state (nodes server)) server)]
             (is (= submitted (count applied)))
             (is (nil? (first (remove (fn [[x y]] (< x y)) (partition 2 1 applied)))))))
         (finally
           (deliver stop true)
           (run! raft/close (vals nodes))))))))
