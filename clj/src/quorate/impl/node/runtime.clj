(ns quorate.impl.node.runtime
  "Declares the keys of a node's runtime, by the namespace that owns them. These are what every node needs; a feature
  keeps its own state with `quorate.impl.per-node`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.config :as config]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.missing-readers :as missing-readers]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.node.exceptions :as exceptions]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.polling :as polling]
            [quorate.impl.node.state-watches :as state-watches]
            [quorate.impl.per-node :as per-node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl LazyMap)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)

(def ^:private ^:const watch-tasks-max
  "Tasks that wait for the watches thread: one per watch, one for log lines, and leader events."
  (* 2 abi/watches-max))

(def ^:private ^:const client-ring-places "Fewer than a member's, since a JVM may have many clients." 1024)

;; ----------------------------------------------------------------------------------------------------------- parts

(defn- state-for-entry
  "A function from an entry to the raft state that fluree's kind of state machine gets with it."
  [base leadership]
  (fn [^Entry entry]
    (let [leads @leadership
          term  (.-term entry)
          index (.-index entry)]
      (LazyMap. (fn [leads] (assoc (merge base leads) :term term, :index index, :commit index, :latest-index index))
                leads))))

(defn- gated
  "`config` with its state machine, reducer and snapshot functions behind `gate`."
  [config gate]
  (let [wrap (fn [config ks f] (reduce #(cond-> %1 (get %1 %2) (update %2 (partial f gate))) config ks))]
    ;; The wrappers hide the arities, from which the convention is inferred.
    (-> (cond-> config (user-snapshots/present? config) (assoc :callbacks (user-snapshots/kind config)))
        (wrap [:state-machine :reducer] gate/step-fn)
        (wrap (conj conventions/snapshot-keys :state-hash :migrate) gate/guarded))))

(defn- entry-failed
  "The function that hears of each entry that failed, or that the gate refused."
  [{:keys [^AtomicBoolean skipped ^AtomicLong failed-entries] :as rt}]
  (let [report! (report/often rt)]
    (fn [where error data]
      (if (gate/refusal? error)
        (.set skipped true)
        (do (.incrementAndGet failed-entries)
            (report! where error data)
            (exceptions/note! rt (:index data)))))))

(defn- machine-for
  "The JVM's state machine, or nil. `guarded` is the [[gated]] configuration."
  [{:keys [config handle this-server leadership] :as rt} guarded]
  (let [{:keys [reducer state-machine initial-state migrate]} guarded
        types   (codec/machine-types config)
        types   (assoc types :missing-reader (missing-readers/finder handle types), :strict-from (:strict-from rt))
        others  (vec (remove #{this-server} (config/names config)))
        base    {:config config, :this-server this-server, :other-servers others}
        failed! (entry-failed rt)]
    (cond
      reducer       (machine/reducer-machine (config/server-text this-server) reducer initial-state types
                                             (partial failed! :reducer) migrate)
      state-machine (cond-> (machine/function-machine state-machine (state-for-entry base leadership) types
                                                      (partial failed! :state-machine))
                      (user-snapshots/present? guarded) (user-snapshots/user-machine guarded)))))

(defn- pass-on-held!
  "Passes on the entries that a slow callback holds back, and the results and changes that a slow state machine
  does."
  [{:keys [pending gate] :as rt}]
  (.flush (pending/outbox pending))
  ;; Close does it from then on. Once the callbacks thread has ended, callbacks would run on this one.
  (when-not (gate/shut? gate)
    (polling/flush! rt)
    (state-watches/changed! rt)))

(defn- state-for-sending
  "A function that builds the raft state for each call of a user's `:send-rpc-fn`: as of the last change of leader, with
  the current index."
  [{:keys [last-raft-state leadership ^AtomicLong applied]}]
  (fn []
    (let [index (.get applied)]
      (-> (merge @last-raft-state @leadership)
          (assoc :index index, :commit index, :latest-index index)))))

(defn- routes
  "The routing table of a store."
  [config handle]
  (partitions/table (when (and (= :kv (:machine config)) (not= :echo (:engine config)))
                      (:routes (codec/read-text (engine/control handle abi/op-parameters (byte-array 0)))))))

;; ------------------------------------------------------------------------------------------------------------ keys

(defn- own-keys
  "The keys that need nothing but the configuration and the engine."
  [{:keys [this-server] :as config} handle]
  (let [text    (str (config/server-text this-server) (some->> (config/group config) (str "/")))
        client? (config/client? config)
        routes  (routes config handle)
        closing (AtomicBoolean.)
        pool    (task-queues/pool (str "quorate-lane-" text))]
    (merge
     ;; Constants. `:servers` maps the engine's names to the user's.
     {:config      config
      :handle      handle
      :name        text
      :this-server this-server
      :servers     (into {} (map (juxt config/server-text identity)) (conj (config/names config) this-server))
      :client?     client?
      :strict?     (= :strict (:compat config))
      :validate    (:validate config)
      :types       (codec/types config)}

     ;; per-node
     {:states (per-node/states)}

     ;; threads
     {:pending    (if client? (pending/pending client-ring-places) (pending/pending))
      :gate       (gate/gate)
      :background (background/registry)
      :pool       pool
      :watches    (runner/relay (str "quorate-watches-" text) watch-tasks-max)}
     (report/reporter config pool)

     ;; node
     {:identity    (atom nil)
      :last-status (atom {})
      :observers   (atom nil)
      :gauges      (atom {})}                ; from [metric help] to functions that return [labels value] pairs

     ;; node.polling
     {:threads         (atom [])
      :applied         (AtomicLong.)
      :strict-from     (AtomicLong. Long/MAX_VALUE) ; the first entry from `abi/strict-machines-version` on
      :failed-entries  (AtomicLong.)
      :skipped         (AtomicBoolean.)      ; whether the gate has refused an entry
      :gathered        (polling/gathered {:handle handle, :config config})
      :problem         (atom nil)            ; why applying has stopped
      :snapshots-begun (AtomicLong.)
      :snapshot-error  (atom nil)}           ; why the last snapshot was not written or installed

     ;; node.events
     {:leadership      (atom {:status :follower, :leader nil, :term 0})
      :last-raft-state (atom nil)
      :failure         (atom nil)}           ; the :code and :message of a client's permanent failure

     ;; node.closing
     {:closing  closing
      :closed?  (fn [] (.get closing))       ; for the layers below `node`
      :ended    (promise)
      :at-close (atom [])                    ; functions that end what waits for events, and not for an answer
      :groups   (atom (sorted-map))}         ; from names to the nodes that close with this one

     ;; node.members
     {:declared       (atom {})
      :pending-server (atom nil)}

     ;; node.partitions
     {:routes (atom routes)}

     ;; fluree
     {:opaque-id      (rand-int 100000)
      :leader-watches (atom {})
      :registered     (registered/registered (str "quorate-timers-" text))
      :monitor        (monitor/slot)}

     ;; kv.watches and queues.active. The events thread and close read these without loading their owners.
     {:kv-watches (atom {})
      :queues     (atom {})})))

(defn create
  "The runtime of the open engine `handle`, whose polling threads have not started. `extension` has the entries that a
  higher layer adds: `(:dispatch-notice! rt notice)`, `(:readable-status status server)`, `(:ask-for-token! rt)`."
  [config handle extension]
  (let [rt      (node/map->Inside (merge (own-keys config handle) extension))
        guarded (gated config (:gate rt))
        rt      (assoc rt
                       :machine    (machine-for rt guarded)
                       :state-hash (:state-hash guarded)
                       :courier    (user-transport/courier rt (state-for-sending rt)))
        rt      (assoc rt :callbacks (runner/relay (str "quorate-callbacks-" (:name rt)) Integer/MAX_VALUE
                                                   #(pass-on-held! (assoc rt :callbacks %))))]
    (user-snapshots/attach! (:machine rt) (assoc rt :status-of #(node/status rt)))
    rt))
