(ns quorate.fluree.slow-link-test
  "A `:send-rpc-fn` that blocks for as long as a link of 1 MB/s would. The simulation measures the speed."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.raft :as raft]))

(set! *warn-on-reflection* true)

;; Retransmissions filled the link: the leader sent 59 MB in a minute, and the follower got one entry.
(deftest a-follower-on-a-slow-link-catches-up
  (clusters/with-directory
   (fn [directory]
     (let [servers ["a" "b" "c"]
           nodes   (atom {})
           slow    (atom nil)
           sent    (atom 0)
           send!   (fn [server [op data] callback]
                     (when (= server @slow)
                       (swap! sent + (count data))
                       (Thread/sleep (long (quot (count data) 1000))))
                     (some-> (@nodes server) (raft/invoke-rpc op data callback)))]
       (try
         (doseq [server servers]
           (swap! nodes assoc server
                  (raft/start {:this-server server, :servers servers, :log-directory (io/file directory server)
                               :log-level :error, :send-rpc-fn send!, :timeout-ms 1000, :default-command-timeout 60000
                               :initial-state 0, :reducer (fn [n _ _] [(inc n) n])})))
         (is (eventually #(clusters/formed? (vals @nodes))))
         (let [leader   (eventually (fn [] (first (filter #(raft/leader? (@nodes %)) servers))))
               follower (first (remove #{leader} servers))]
           (reset! slow follower)
           (run! deref (mapv (fn [_] (raft/submit (@nodes leader) (byte-array 100000))) (range 30)))
           (is (eventually #(= 30 (raft/state (@nodes follower)))))
           ;; Leaves room for the timeouts and elections of a busy machine.
           (is (< @sent 9000000) "3 MB of entries"))
         (finally
           (reset! slow nil)
           (run! raft/close (vals @nodes))))))))
