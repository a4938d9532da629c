(ns fluree.raft
  "The API of fluree/raft 1.0.0, implemented by `quorate.raft`. A node started here works with both namespaces."
  (:require [fluree.raft.alias :refer [defaliases]]
            ;; fluree/raft loads these too, so its users may rely on them without a require.
            [fluree.raft.leader]
            [fluree.raft.log]
            [quorate.raft]))

(defaliases quorate.raft
  add-leader-watch close event-chan get-raft-state invoke-rpc invoke-rpc* latest-stored-snapshot logfile monitor-raft
  new-entry raft-state-async register-callback remove-leader-watch start)

;; A class of its own, for programs that import fluree.raft.RaftCommand.
(defrecord RaftCommand [entry id timeout callback])

(defn new-command
  "Submits a RaftCommand. See `quorate.raft/new-command`."
  ([node command] (new-command node command nil))
  ([node command persist-callback]
   (quorate.raft/new-command node
                             (cond-> command (instance? RaftCommand command) quorate.raft/map->RaftCommand)
                             persist-callback)))
