(ns fluree.raft.log
  "See `quorate.raft.log`."
  (:require [fluree.raft.alias :refer [defaliases]]
            [quorate.raft.log]))

(defaliases quorate.raft.log all-log-indexes)
