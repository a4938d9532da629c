(ns quorate.impl.starting
  "Starts a member, a group or a client, with the features that its configuration asks for. `node-of` makes the user's
  node from a runtime."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.node.opening :as opening]
            [quorate.impl.node.rpc :as rpc]
            [quorate.impl.optional :as optional :refer [deferred]]))

(set! *warn-on-reflection* true)

(deferred connect 'quorate.impl.client/connect)
(deferred store-extension 'quorate.impl.kv.extension/extension)

(defn- started
  "The node for `checked`, a checked configuration."
  [checked node-of]
  (when (:clients checked)
    ;; The events thread will need it, and must not wait for it to load.
    (optional/own-var 'quorate.impl.node.client-audit/log!))
  (let [store? (= :kv (:machine checked))
        config (if store? checked (channels/with-channels checked))
        rt     (opening/start config (when store? (store-extension)))]
    (channels/start! (:name rt) config (fn [event] (rpc/event! rt event)))
    (let [node (node-of rt)]
      (watches/started! rt)
      node)))

(defn member
  "Starts a server's node for the user's `config`."
  [config node-of]
  (started (config/checked config) node-of))

(defn client
  "Connects a client for the user's `config`."
  [config node-of]
  (node-of (connect config)))

(defn group
  "Starts the group `group-name` beside the member `rt`, which closes it too."
  [rt group-name config node-of]
  (node/member rt "start a group" "Start it on the members, and connect with :group.")
  (let [inner (started (config/for-group (:config rt) (:handle rt) group-name config) node-of)
        name  (config/group (:config inner))]
    (swap! (:groups rt) assoc name inner)
    (swap! (:at-close (commands/runtime inner)) conj (fn [] (swap! (:groups rt) dissoc name)))
    ;; It may have been closed meanwhile, and its groups before this one was among them.
    (when (node/closed? rt)
      (closing/close! (commands/runtime inner))
      (throw (errors/error :raft/shutdown "The node was closed while the group was starting." {:group name})))
    inner))
