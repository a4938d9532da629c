(ns quorate.fluree.single-server-test
  "A single server with a `:send-rpc-fn` grows into a cluster."
  (:require [clojure.java.io :as io]
            [clojure.test :refer [deftest is testing]]
            [quorate.clusters :as clusters :refer [eventually]]
            [quorate.fluree.bus :as bus]
            [quorate.fluree.nodes :as nodes :refer [in-directory]]
            [quorate.raft :as raft])
  (:import (java.io Closeable)))

(set! *warn-on-reflection* true)

(def ^:private patient {:timeout-ms 30000})

(def ^:private summing {:reducer (fn [sum n _] [(+ sum n) (+ sum n)]), :initial-state 0, :log-bytes clusters/log-bytes})

(defn- start ^Closeable [directory server servers more]
  (raft/start (merge summing
                     {:this-server server, :servers servers, :log-directory (io/file directory server)
                      :log-level :error}
                     more)))

(defn- unused-transport [_server _message _callback])

;; It used to ask for a "host:port", which the user's transport does not have.
(deftest it-grows-over-the-users-transport
  (doseq [convention [:readme :source]]
    (testing convention
      (in-directory [directory]
        (let [{:keys [nodes] :as network} (bus/bus 1 nil)
              start! (fn [server servers more]
                       (some-> (@nodes server) raft/close)
                       (let [send! (case convention
                                     :readme (bus/readme-style network server)
                                     :source (bus/source-style network))
                             node  (start directory server servers (assoc more :send-rpc-fn send!))]
                         (swap! nodes assoc server node)
                         node))]
          (try
            (testing "from a directory of the native transport, as earlier releases wrote it"
              (is (= 1 (raft/submit!! (start! "a" ["a"] {:transport :native}) 1 patient))))
            (let [a (doto (start! "a" ["a"] nil) (raft/sync patient))
                  b (start! "b" ["a" "b"] nil)]
              (is (= :add (:op (nodes/got 30000 #(raft/invoke-rpc a :add-server "b" %)))))
              (is (eventually #(clusters/formed? [a b])))
              (is (= 2 (raft/submit!! b 1 patient)))
              (let [groups (mapv #(raft/start-group % :g summing) [a b])]
                (is (= 5 (raft/submit!! (second groups) 5 patient))))
              (is (true? @(raft/transfer-leader! a "b" patient)))
              (is (= 3 (raft/submit!! a 1 patient))))
            (is (= 4 (raft/submit!! (start! "a" ["a"] nil) 1 patient)) "after a restart with the same configuration")
            (is (= 5 (raft/submit!! (start! "a" ["a" "b"] nil) 1 patient)) "and with both servers in it")
            (finally
              (run! raft/close (vals @nodes))
              (bus/stop! network))))))))

(deftest it-still-grows-over-the-native-transport
  (in-directory [directory]
    (let [addresses (zipmap ["a" "b"] (clusters/free-addresses 2))]
      (with-open [a (doto (start directory "a" ["a"] {:send-rpc-fn unused-transport}) (raft/submit!! 1 patient))
                  b (start directory "b" addresses {:join? true})]
        (is (true? @(raft/add-server! a "b" (addresses "b") patient)))
        (is (= 2 (raft/submit!! a 1 patient)))
        (is (eventually #(= 2 (raft/state b))))
        (is (= {"a" "", "b" (addresses "b")} (into {} (map (juxt :name :address)) (:members (raft/status a)))))))))

(deftest with-an-address-it-names-the-option
  (in-directory [directory]
    (let [[own silent] (clusters/free-addresses 2)]
      (with-open [a (doto (start directory "a" {"a" own} {:send-rpc-fn unused-transport}) (raft/sync patient))]
        (is (thrown-with-msg? Exception #"no address.*:transport :user" (raft/add-server! a "b")))
        (is (thrown-with-msg? Exception #"does not answer.*:transport :user"
                              @(raft/add-server! a silent nil {:timeout-ms 2000})))))))

(deftest a-server-that-rejoins-sends-nothing-to-itself
  (in-directory [directory]
    (let [names   ["a" "b" "c"]
          network (bus/bus 1 nil)
          nodes   (:nodes network)
          own     (atom 0)
          start!  (fn [folder server]
                    (let [send!   (bus/readme-style network server)
                          checked (fn [to message callback]
                                    (when (= to server) (swap! own inc))
                                    (send! to message callback))]
                      (swap! nodes assoc server
                             (start (io/file directory folder) server names {:send-rpc-fn checked}))))]
      (try
        (run! #(start! "first" %) names)
        (is (eventually #(clusters/formed? (vals @nodes))))
        (raft/close (@nodes "c"))
        (start! "empty" "c")
        (is (eventually #(clusters/formed? (vals @nodes))))
        (is (= 1 (raft/submit!! (@nodes "c") 1 patient)))
        (is (zero? @own))
        (finally
          (run! raft/close (vals @nodes))
          (bus/stop! network))))))
