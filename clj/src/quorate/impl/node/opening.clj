(ns quorate.impl.node.opening
  "Starts a node: its engine, its threads, and their event handlers."
  (:require [clojure.tools.logging :as log]
            [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.registered :as registered]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.log-queue :as log-queue]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.digests :as digests]
            [quorate.impl.machine.missing-readers :as missing-readers]
            [quorate.impl.machine.restoring :as restoring]
            [quorate.impl.machine.transfer :as transfer]
            [quorate.impl.machine.user-snapshots :as user-snapshots]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.exceptions :as exceptions]
            [quorate.impl.node.loading :as loading]
            [quorate.impl.node.members :as members]
            [quorate.impl.node.migrations :as migrations]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.polling :as polling]
            [quorate.impl.node.restarts :as restarts]
            [quorate.impl.node.state-watches :as state-watches]
            [quorate.impl.per-node :as per-node]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.gate :as gate]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner]
            [quorate.impl.threads.task-queues :as task-queues])
  (:import (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl LazyMap Span)
           (quorate.impl.node Inside)
           (quorate.impl.codec.records Entry)))

(set! *warn-on-reflection* true)

(def ^:private ^:const watch-tasks-max
  "Tasks that wait for the watches thread: one per watch, one for log lines, and leader events."
  (* 2 abi/watches-max))

(def ^:private ^:const client-ring-places "Fewer than a member's, since a JVM may have many clients." 1024)

;; ------------------------------------------------------------------------------------------------------ events

(defn- changed-by
  "The leadership after `change`, for the raft state that a state machine gets."
  [leadership {:keys [role term new-leader]}]
  (assoc leadership :status role, :term term, :leader new-leader))

(defn- change-of
  "The engine's map, with the user's server names."
  [rt text]
  (-> (codec/read-text (wire/utf-8 text))
      (update :old-leader #(node/server rt %))
      (update :new-leader #(node/server rt %))
      (update :server #(node/server rt %))))

(defn- leader-changed! [{:keys [leadership last-raft-state] :as rt} watchers text]
  (let [started (System/nanoTime)
        change  (change-of rt text)
        old     @last-raft-state
        new     (merge (node/raft-state rt)
                       {:status (:role change), :term (:term change), :leader (:new-leader change)})]
    (when-not (:client? rt)
      (members/declare-configured! rt))
    (swap! leadership changed-by change)
    (reset! last-raft-state new)
    (watches/notify! rt watchers (watches/leader-event change old new))
    (node/monitored! rt (:cause change) (dissoc change :event :old-role) started)))

(defn- close-if-failed!
  "Closes a client that has failed permanently, which releases everything that waits on it."
  [rt]
  (when-let [{:keys [failed problem]} (when-not (node/closed? rt) (node/live-status rt))]
    (when (and failed (compare-and-set! (:failure rt) nil {:code failed, :message problem}))
      (report/report! rt :client-failed (node/closed-error rt))
      (.start (runner/daemon (str "quorate-close-" (:name rt)) #(closing/close! rt true))))))

(defn- leader-event!
  "Reports a change of leader to the present watches, not to those added later."
  [{:keys [leader-watches watches] :as rt} text]
  (let [watchers @leader-watches]
    (when-not (runner/offer! watches (fn [] (leader-changed! rt watchers text)))
      (log-queue/later
       (log/warn "The watches of" (:name rt) "are too slow; a change of leader was not reported:" text)))
    (when (:client? rt)
      (close-if-failed! rt))))

(defn- watch-event!
  "Passes the event to the function that `quorate.impl.kv.watches` registered for the watch, if it still exists.
  The event may arrive before the registration, so this waits for registrations in progress."
  [{:keys [kv-watches pending]} watch event]
  (let [deliver! (or (get @kv-watches watch)
                     (do (pending/quiesce! pending)
                         (get @kv-watches watch)))]
    (when deliver!
      (deliver! event))))

(defn- entry-applied!
  "Called for each applied entry: passes the result to the callbacks registered for its id."
  [^Inside rt ^Span body result]
  (let [registered (.-registered rt)]
    (when (and (registered/waiting? registered)
               (codec/command? body)
               (not (identical? machine/result-unknown result)))
      (when-some [id (runner/guarded "The id of an entry cannot be decoded." (codec/command-id body))]
        (registered/applied! registered id result (partial node/pass! rt))))))

(defn- installed! [rt index failure]
  (loading/attempted! rt (nil? failure))
  (node/monitored! rt :install-snapshot {:snapshot-index index, :success (nil? failure)} (System/nanoTime)))

(defn- problem!
  "Tells `:error-fn` that this server has `:diverged` or is `:out-of-service`. The engine has logged it."
  [rt {:keys [problem message]}]
  (report/notify! rt problem (errors/error :raft/unavailable message {:problem problem}) nil))

(defn- progressed! [{:keys [monitor ^AtomicLong applied leadership] :as rt}]
  (state-watches/changed! rt)
  (when (monitor/on? monitor)
    (monitor/progress! monitor rt (:state-now rt) @leadership (.get applied))))

;; ------------------------------------------------------------------------------------------------------- start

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
        (assoc :migrate (config/migrate config))
        (wrap [:state-machine :reducer] gate/step-fn)
        (wrap (conj conventions/snapshot-keys :state-hash :migrate) gate/guarded))))

(defn- entry-failed
  "The function that hears of each entry that failed, or that the gate refused."
  [reports ^AtomicBoolean skipped runtime]
  (let [report! (report/often reports)]
    (fn [where error data]
      (if (gate/refusal? error)
        (.set skipped true)
        (do (report! where error data)
            (exceptions/note! @runtime (:index data)))))))

(defn- machine-types
  "The types of a machine's entries and state, with what they need to know of the cluster."
  [config handle]
  (let [types (codec/machine-types config)]
    (assoc types :missing-reader (missing-readers/finder handle types))))

(defn- machine-for
  [{:keys [this-server reducer state-machine initial-state migrate] :as config} types base leadership failed!]
  (cond
    reducer       (machine/reducer-machine (config/server-text this-server) reducer initial-state types
                                           (partial failed! :reducer) migrate)
    state-machine (cond-> (machine/function-machine state-machine (state-for-entry base leadership) types
                                                    (partial failed! :state-machine))
                    (user-snapshots/present? config) (user-snapshots/user-machine config))
    :else         nil))

(defn- pass-on-held!
  "Passes on the entries that a slow callback holds back, and the results and changes that a slow state machine
  does."
  [{:keys [pending gate] :as rt}]
  (.flush (pending/outbox pending))
  ;; Close does it from then on. Once the callbacks thread has ended, callbacks would run on this one.
  (when-not (gate/shut? gate)
    (polling/flush! rt)
    (state-watches/changed! rt)))

(defn- assembled
  "The runtime of the open engine `handle`, before its polling threads start. It has what every node needs; features
  add their own state with `quorate.impl.per-node`."
  [config handle]
  (let [this       (:this-server config)
        text       (str (config/server-text this) (when-let [group (config/group config)] (str "/" group)))
        others     (vec (remove #{this} (config/names config)))
        leadership (atom {:status :follower, :leader nil, :term 0})
        base       {:config config, :this-server this, :other-servers others}
        waiters    (if (config/client? config) (pending/pending client-ring-places) (pending/pending))
        gate       (gate/gate)
        guarded    (gated config gate)
        skipped    (AtomicBoolean.)
        runtime    (promise)
        callbacks  (runner/relay (str "quorate-callbacks-" text) Integer/MAX_VALUE #(pass-on-held! @runtime))
        pool       (task-queues/pool (str "quorate-lane-" text))
        reports    (report/reporter config pool)]
    (node/runtime
     (merge base
            reports
            {:handle          handle
             :name            text
             :types           (codec/types config)
             :states          (per-node/states)
             :opaque-id       (rand-int 100000)
             :servers         (into {} (map (juxt config/server-text identity)) (conj (config/names config) this))
             :identity        (atom nil)
             :machine         (machine-for guarded (machine-types config handle) base leadership
                                           (entry-failed reports skipped runtime))
             :state-hash      (:state-hash guarded)
             :gate            gate
             :skipped         skipped      ; whether the gate has refused an entry
             :gathered        (polling/gathered {:handle handle, :config config})
             :runtime         runtime      ; of the complete runtime, for the functions made here
             :pending         waiters
             :applied         (AtomicLong.)
             :snapshots-begun (AtomicLong.)
             :problem         (atom nil)
             :snapshot-error  (atom nil)   ; why the last snapshot was not written or installed
             :failure         (atom nil)   ; the :code and :message of a client's permanent failure
             :closing         (AtomicBoolean.)
             :ended           (promise)
             :last-status     (atom {})
             :leadership      leadership
             :leader-watches  (atom {})
             :last-raft-state (atom nil)
             :kv-watches      (atom {})
             :wait-queues     (atom {})    ; the holds of quorate.impl.locks.java-lock; released tests read this name
             :queues          (atom {})    ; see quorate.impl.queues.active
             :gauges          (atom {})    ; from [metric help] to functions that return [labels value] pairs
             :groups          (atom (sorted-map))   ; from names to nodes
             ;; functions without arguments, for what waits for events and not for an answer
             :at-close        (atom [])
             :background      (background/registry)
             :callbacks       callbacks
             :pool            pool
             :registered      (registered/registered (str "quorate-timers-" text))
             :monitor         (monitor/slot)
             :pending-server  (atom nil)
             :declared        (atom {})    ; see quorate.impl.node.members
             :watches         (runner/relay (str "quorate-watches-" text) watch-tasks-max)
             :threads         (atom [])}))))

(defn- with-questions
  "Adds the functions that the raft state and the monitor need."
  [{:keys [registered monitor] :as rt}]
  (let [rt (assoc rt
                  :closed?        (fn [] (node/closed? rt))
                  :registered-ids (fn [] (registered/ids registered))
                  :monitor-fn     (fn [] (monitor/monitor-fn monitor)))]
    (assoc rt
           :status-of (fn [] (node/status rt))
           :state-now (fn [] (node/raft-state rt)))))

(defn- state-for-sending
  "A function that builds the raft state for each call of a user's `:send-rpc-fn`: as of the last change of leader, with
  the current index."
  [{:keys [last-raft-state leadership ^AtomicLong applied]}]
  (fn []
    (let [index (.get applied)]
      (-> (merge @last-raft-state @leadership)
          (assoc :index index, :commit index, :latest-index index)))))

(defn- with-courier [rt]
  (let [courier (user-transport/courier rt (state-for-sending rt))]
    (assoc rt
           :courier     courier
           :on-datagram (if courier
                          (fn [server data] (user-transport/send! courier server data))
                          (fn [_ _] nil)))))

(defn- with-hooks [rt]
  (let [{:keys [machine dispatch-notice!] :as rt} (with-questions rt)]
    (user-snapshots/attach! machine rt)
    (deliver (:runtime rt) rt)
    (assoc (with-courier rt)
           :on-leader    (fn [text] (leader-event! rt text))
           :on-routes    (fn [edn] (partitions/reroute! rt (:routes (codec/read-text edn))))
           :on-watch     (fn [watch event] (watch-event! rt watch event))
           :on-notice    (fn [notice] (when dispatch-notice! (dispatch-notice! rt notice)))
           :on-problem   (fn [edn] (problem! rt (codec/read-text edn)))
           :on-version   (fn [change] (migrations/change! rt change))
           :on-dry-run   (fn [change] (migrations/dry-run! rt change))
           :on-applied   (fn [body result] (entry-applied! rt body result))
           :on-digest    (digests/digester rt)
           :on-progress  (fn [] (progressed! rt))
           :on-installed (fn [index failure] (installed! rt index failure))
           :on-ask       (let [answer-to (user-snapshots/answer-to machine)]
                           (fn [ticket from question] (transfer/asked! rt answer-to ticket from question))))))

(defn runtime
  "The runtime of the open engine `handle`, whose threads have not started. `extension` has the entries that a higher
  layer adds: `(:dispatch-notice! rt notice)`, `(:readable-status status server)`, `(:ask-for-token! rt)`."
  [config handle extension]
  (with-hooks (into (assembled config handle) extension)))

(defn- watch-leader! [rt]
  (when-let [f (:leader-change-fn (:config rt))]
    (watches/add! rt watches/default-key f nil)))

(defn- start-threads! [rt]
  (swap! (:threads rt) conj (polling/start-events! rt))
  (when (:machine rt)
    (swap! (:threads rt) conj (polling/start-applies! rt))))

(def ^:private ^:const disk-wait-ms "How long start waits until an existing log is open." 10000)
(def ^:private ^:const disk-look-ms "The interval of its checks." 2)

(defn- read-from-disk?
  "True if `status` has the data from the disk, or never will. A node without a cluster has no data yet. A problem ends
  the wait, unless it may come from a user's snapshot, which does not prevent opening the log."
  [{:keys [cluster-id problem term last-log-index] :as status} users-snapshot?]
  (or (nil? cluster-id)
      (and (some? problem) (not users-snapshot?))
      (and (contains? status :last-log-index)
           (or (nil? last-log-index) (pos? (long term))))))

(defn- await-disk!
  "Waits until the status has the data from the disk, for [[disk-wait-ms]] at most."
  [rt users-snapshot?]
  (let [end (+ (System/nanoTime) (* 1000000 (long disk-wait-ms)))]
    (loop []
      (when-not (or (read-from-disk? (node/status rt) users-snapshot?) (> (System/nanoTime) end))
        (Thread/sleep (long disk-look-ms))
        (recur)))))

(defn- snapshot?
  "True if the node starts from a snapshot. A reducer's may precede the first entry."
  [rt]
  (let [{:keys [snapshot-index snapshot-term] :or {snapshot-index 0}} (node/status rt)]
    (or (pos? (long snapshot-index))
        (and (some? snapshot-term) (some? (:reducer (:config rt)))))))

(defn- begin!
  "Starts the threads of `rt`, and waits until it has its state."
  [{:keys [config] :as rt}]
  (watch-leader! rt)
  (reset! (:last-raft-state rt) (node/raft-state rt))
  (let [snapshot? (snapshot? rt)]
    (when-not snapshot?
      (loading/check-initial-state! rt)
      (loading/no-snapshot! rt))
    (exceptions/recall! rt snapshot?)
    (let [threw? (exceptions/threw? rt)]
      (start-threads! rt)
      (await-disk! rt (and snapshot? (user-snapshots/present? config)))
      (loading/await-attempt! rt)
      (when threw?
        (exceptions/warn! rt)))))

(defn start
  "Opens the engine for `config`, [[config/checked]], and starts the node's threads. Returns the [[runtime]] with
  the `extension`. Throws ex-info; then nothing of it is left."
  [config extension]
  (user-snapshots/check! config)
  (restarts/await-previous! config)
  (let [handle (polling/logging-meanwhile #(engine/open (config/for-engine config)))
        rt     (try
                 (restoring/clean-up! (:log-directory config))
                 (runtime (config/redacted config) handle extension)
                 (catch Throwable t
                   (engine/close! handle)
                   (throw t)))]
    (try
      (doto rt begin!)
      (catch Throwable t
        ;; The user's channels may serve another attempt.
        (closing/close! (update rt :config dissoc :command-chan :event-chan) true)
        (throw t)))))

(defn begin-client!
  "Starts the threads of the client `rt`. `leader` is the latest leader event from before it had a runtime, or nil."
  [rt leader]
  (watch-leader! rt)
  (reset! (:last-raft-state rt) (assoc (node/raft-state rt) :leader nil))
  (some->> leader (leader-event! rt))
  (start-threads! rt))
