(ns quorate.raft.leader
  "Replaces fluree.raft.leader."
  (:require [quorate.impl.fluree.watches :as watches]))

(set! *warn-on-reflection* true)

(defn is-leader?
  "True if `raft-state`, a raft state or a node as returned by `start`, says that its server leads."
  [raft-state]
  (when-let [rt (:quorate.raft/runtime raft-state)]
    (watches/shown! rt raft-state))
  (= :leader (:status raft-state)))
