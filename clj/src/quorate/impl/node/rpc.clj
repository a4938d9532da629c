(ns quorate.impl.node.rpc
  "Carries out fluree's events, `[operation data callback]`, from `invoke-rpc` or a channel."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.futures :as futures]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.node.members :as members]
            [quorate.impl.node.snapshots :as snapshots]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.util.concurrent.atomic AtomicLong)))

(set! *warn-on-reflection* true)

(def engine-operations
  "fluree's messages between servers. Quorate does not use them; its engine's messages are inside `:quorate/message`."
  #{:append-entries :append-entries-response :request-vote :request-vote-response :install-snapshot
    :install-snapshot-response :config-change :config-change-response
    :config-change-commit :config-change-commit-response :initialize-config :new-command-timeout :timeout})

(def ^:private ^:const put-ms "How long an event waits for room on a channel." 5000)

(defn put!
  "Puts the event on the event channel of `stub`, a map with `:config`. Returns and throws like [[channels/put!]]."
  [stub op data callback]
  (channels/put! (get-in stub [:config :event-chan]) [op data callback] put-ms [callback]))

(defn raft-state!
  "Passes the raft state to `callback`."
  [rt callback]
  (let [started (System/nanoTime)]
    (node/pass! rt callback (watches/shown! rt (node/raft-state rt)))
    (node/monitored! rt :raft-state nil started)
    true))

(defn register!
  "Calls `callback` with the result of the entry with `id` when this node applies it. See [[registered/register!]]."
  [rt id timeout-ms callback]
  (node/member rt "observe the entries of other processes")
  (let [started    (System/nanoTime)
        timeout-ms (if (nil? timeout-ms) registered/default-ms timeout-ms)]
    (node/check-timeout timeout-ms)
    (when (nil? id)
      (throw (errors/error :raft/invalid "The id of the command to register a callback for must not be nil.")))
    (cond
      (not (node/closed? rt)) (registered/register! (:registered rt) id timeout-ms callback (partial node/pass! rt))
      (not (node/strict? rt)) (node/pass! rt callback (errors/error :raft/shutdown "Raft server shut down."
                                                                    {:operation :new-command, :id id})))
    (node/monitored! rt :register-callback [id timeout-ms] started)
    true))

(defn monitor!
  "Makes `f` the monitor; nil removes it. Anything else is logged and changes nothing, as in fluree."
  [rt f]
  (if (or (nil? f) (ifn? f))
    (when-not (node/closed? rt)
      (monitor/set! (:monitor rt) rt #(node/raft-state rt) f (.get ^AtomicLong (:applied rt))))
    (log/error "A monitor must be a function or nil, not" (pr-str f)))
  true)

(defn- change-member! [rt op operation data callback]
  (node/member rt "change the membership")
  (let [started (System/nanoTime)]
    (members/operate! rt op data (fn [answer] (node/pass! rt callback answer)))
    (node/monitored! rt operation data started)))

(defn rebuild!
  "Replaces this node's state with that of the member `from`, or of any suitable one if that is nil. Returns a
  CompletableFuture of the index of that state."
  ^java.util.concurrent.CompletableFuture [{:keys [config] :as rt} from timeout-ms]
  (node/member rt "rebuild a replica")
  (when (:state-machine config)
    (throw (errors/error :raft/invalid
                         (str "The state of a :state-machine cannot be replaced while the node runs. Close the "
                              "node, move its "
                              "directory and its state aside, then start it: it rejoins and gets the state from the "
                              "other servers."))))
  (node/request! rt abi/kind-rebuild :rebuild (wire/utf-8 (config/server-text from)) timeout-ms
                 (fn [payload] (.getLong (wire/buffer payload)))))

(defn- take-snapshot! [rt data callback]
  (let [started (System/nanoTime)]
    (futures/on-complete! (snapshots/take! rt (:default-command-timeout (:config rt)))
                          (fn [index failure] (node/call! rt callback (or failure index))))
    (node/monitored! rt :snapshot data started)))

(defn- close! [rt data callback]
  (.start (runner/daemon (str "quorate-close-" (:name rt))
                         (fn []
                           (log/info "Closing" (:name rt) "on request:" (pr-str data))
                           (closing/close! rt)
                           (node/call! rt callback :raft-closed)))))

(defn- no-such [op]
  (errors/error :raft/invalid
                (if (contains? engine-operations op)
                  (str "The operation " op
                       " is a message between fluree/raft servers; Quorate's messages use :quorate/message.")
                  (str "Unknown operation " (pr-str op) "."))
                {:operation op}))

(defn- operate! [rt op data callback wait?]
  (case op
    :quorate/message   (node/call! rt callback (user-transport/deliver! rt data))
    :new-command       (commands/take! rt data callback wait?)
    :raft-state        (raft-state! rt callback)
    :add-server        (change-member! rt :add op data callback)
    :remove-server     (change-member! rt :remove op data callback)
    :register-callback (let [[id timeout-ms] data] (register! rt id timeout-ms callback))
    :monitor           (monitor! rt data)
    :snapshot          (take-snapshot! rt data callback)
    :close             (close! rt data callback)
    (throw (no-such op))))

(defn- failed! [rt op callback failure]
  (if callback
    (try
      (node/pass! rt callback failure)
      (catch Exception e
        (report/report! rt op e)))
    (log/warn "The operation" op "failed:" (ex-message failure))))

(defn dispatch!
  "Carries out an event. Never throws: errors are passed to `callback`, or logged if that is nil. Never blocks, except
  with `wait?` when too many entries are in flight for a `:new-command`. Returns true."
  [rt op data callback wait?]
  (cond
    (and (node/closed? rt) (node/strict? rt)) nil
    (and (node/closed? rt) (not (contains? #{:raft-state :close :register-callback :new-command} op)))
    (failed! rt op callback (errors/error :raft/shutdown "Raft server shut down." {:operation op}))
    :else
    (try
      (operate! rt op data callback wait?)
      (catch Throwable t
        (failed! rt op callback t))))
  true)

(defn event!
  "Carries out `event`, `[operation data callback]`, from a channel."
  [rt event]
  (if (sequential? event)
    (let [[op data callback] event]
      (dispatch! rt op data callback true))
    (log/warn "An event must be [operation data callback], not"
              (binding [*print-length* 8, *print-level* 3] (pr-str event)))))
