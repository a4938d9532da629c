(ns quorate.impl.kv.extension
  "What the runtime of a store or a client has, and that of a state machine's member does not."
  (:require [quorate.impl.kv.notices :as notices]
            [quorate.impl.kv.status :as status]))

(set! *warn-on-reflection* true)

(defn extension
  "The functions for `quorate.impl.node.runtime` to add to a runtime."
  []
  {:dispatch-notice! (fn [rt notice] (notices/dispatch! rt notice))
   :readable-status  (fn [raw server] (status/readable raw server))})
