(ns quorate.impl.node.state-ref
  "A reducer's node as a Clojure reference: what `deref` and `add-watch` do."
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.node :as node]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.state-watches :as state-watches]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn with-reducer
  "Returns `rt`. Throws ex-info `:raft/invalid` unless it is a server with a reducer."
  [{:keys [machine config] :as rt}]
  (node/member rt "read the state directly" "Use quorate.raft/query.")
  (when-not (:reducer config)
    (throw (errors/error :raft/invalid
                         (if machine
                           (str "This node has a :state-machine, which keeps its own state; only the state of a "
                                ":reducer can be read.")
                           "This node runs the key-value store: use quorate.kv."))))
  rt)

(defn local
  "The state on this server. Never waits."
  [rt]
  (loading/state (with-reducer rt)))

(defn for-diagnosis
  "Like [[local]], but also a state that is known to be wrong."
  [rt]
  (loading/state-for-diagnosis (with-reducer rt)))

(defn linearizable
  "The state after a barrier, or `default` if that gets no answer within `ms`."
  [rt ms default]
  (with-reducer rt)
  (if (try
        (deref (node/barrier! rt {:timeout-ms (max 1 (long ms))}) ms false)
        (catch clojure.lang.ExceptionInfo e
          (when-not (#{:raft/unavailable :raft/command-timeout} (:error (ex-data e)))
            (throw e))))
    (loading/state rt)
    default))

(defn add-watch!
  "Calls `(f key reference old new)` after changes of the state."
  [rt reference key f]
  (when-not (ifn? f)
    (throw (errors/error :raft/invalid "A watch must be a function (fn [key node old-state new-state]).")))
  (state-watches/add! (with-reducer rt) key f (fn [old new] (f key reference old new)) false))

(defn refuse-validator!
  "Throws ex-info `:raft/invalid` unless `f` is nil."
  [f]
  (when f
    (throw (errors/error :raft/invalid
                         "A node cannot have a validator. Reject entries in the reducer, or with :validate."))))
