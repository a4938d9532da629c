(ns from-fluree
  "A program written for fluree/raft, which never mentions Quorate."
  (:require [clojure.core.async :as async]
            [fluree.raft :as raft]
            [fluree.raft.leader :as leader]
            [fluree.raft.log :as log])
  (:import (fluree.raft RaftCommand)))

(defn- answer
  "Calls `f` with a callback and returns what the callback receives."
  [f]
  (let [result (promise)]
    (f #(deliver result %))
    (deref result 60000 :timeout)))

(defn -main [& _]
  (let [names (atom [])
        node  (raft/start {:this-server           "a"
                           :servers               ["a"]
                           :log-directory         "data"
                           :send-rpc-fn           (fn [_server _message _callback])
                           :state-machine         (fn [entry _] (count (swap! names conj entry)))
                           :snapshot-write        #(spit %1 (pr-str %2))
                           :snapshot-reify        #(deref names)
                           :snapshot-install      (fn [saved _index] (reset! names saved))
                           :snapshot-xfer         (fn [_saved _server])
                           :snapshot-list-indexes #(log/all-log-indexes % "snapshot")})]
    (try
      (assert (= 1 (answer #(raft/new-entry node "Ada" % 60000))))
      (assert (= 2 (answer #(raft/new-command node (RaftCommand. "Bob" "id-2" 60000 %)))))
      (assert (true? (answer #(raft/invoke-rpc node :new-command (raft/map->RaftCommand {:entry "Cy", :id "id-3"}) %))))
      (assert (leader/is-leader? (async/<!! (raft/raft-state-async node))))
      (assert (seq (log/all-log-indexes "data")))
      (println "stored" (first @names))
      (finally
        (raft/close node)
        (shutdown-agents)))))
