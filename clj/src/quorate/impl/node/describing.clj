(ns quorate.impl.node.describing
  "What a node tells its program about itself. That is more than it tells other servers and HTTP clients."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.node :as node]
            [quorate.impl.node.exceptions :as exceptions]
            [quorate.impl.node.loading :as loading]))

(set! *warn-on-reflection* true)

(defn status
  "See `quorate.raft/status`."
  [rt]
  (let [status (watches/shown! rt (node/status rt))
        ;; It may quote the state, so the engine's status, which HTTP clients and other servers get, leaves it out.
        cause  (when (:problem status) @(:snapshot-error rt))
        status (cond-> status cause (update :problem str " " cause))]
    (if-let [warning (exceptions/warning rt status)]
      (apply array-map (concat (mapcat identity status) [:warning warning]))
      status)))

(defn leader?
  "See `quorate.raft/leader?`."
  [rt]
  (let [{:keys [role term]} (status rt)]
    (and (= :leader role) (loading/may-lead? rt term))))

(defn raft-state
  "See `quorate.raft/raft-state`."
  [rt]
  (watches/shown! rt (node/raft-state rt)))

(defn coded-events
  "[[events]] with their keys still in hex, so that a front end can hide some."
  [rt]
  (codec/read-text (node/control (node/member rt "list a server's events") abi/op-explain (byte-array 0))))

(defn events
  "See `quorate.raft/explain`."
  [rt]
  (mapv #(update % :text engine/naming-keys) (coded-events rt)))

(defn summary
  "See `quorate.raft/summary`."
  [rt]
  (let [{:keys [role term leader index]} (try (node/status rt) (catch Exception _ {:role :unknown}))]
    (str (:name rt) " " (some-> role name)
         (when term (str ", term " term))
         (when leader (str ", leader " leader))
         (when index (str ", index " index)))))
