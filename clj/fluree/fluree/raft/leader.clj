(ns fluree.raft.leader
  "See `quorate.raft.leader`."
  (:require [fluree.raft.alias :refer [defaliases]]
            [quorate.raft.leader]))

(defaliases quorate.raft.leader is-leader?)
