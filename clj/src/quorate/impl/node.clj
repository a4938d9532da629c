(ns quorate.impl.node
  "A running node: its runtime, its status and its submissions. `quorate.impl.node.opening` starts it,
  `quorate.impl.node.closing` ends it.

  Threads, all daemons:

      quorate-events-NAME quorate-apply-NAME   poll the engine
      quorate-callbacks-NAME    runs callbacks and completes futures, in order
      quorate-watches-NAME      passes leader changes to the leader watches, runs the watches of keys, writes log lines
      ...-2 and so on           continue for one of these two when a function of the user blocks it; `quorate-lookout`
                                detects that
      quorate-lane-NAME-n       run leader watches and `:error-fn`, each in its own lane
      quorate-state-watches-NAME   runs the watches of a reducer's state, from the first one on
      quorate-monitor-NAME quorate-timers-NAME quorate-snapshot-NAME   exist while they are needed
      quorate-queries-NAME      runs the `:query` function, from the first query on
      quorate-transfer-NAME     sends users' snapshots to other nodes
      quorate-send-NAME-SERVER  calls a user's `:send-rpc-fn`

  The runtime is an immutable map with atoms and counters for mutable state. It is a record, so that the fields needed
  by each submission and answer are fast; `quorate.impl.node.runtime` declares all of its keys."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.abi :as abi]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.wire :as wire]
            [quorate.impl.config :as config]
            [quorate.impl.engine :as engine]
            [quorate.impl.fluree.monitor :as monitor]
            [quorate.impl.fluree.raft-state :as raft-state]
            [quorate.impl.fluree.user-transport :as user-transport]
            [quorate.impl.machine :as machine]
            [quorate.impl.machine.results :as results]
            [quorate.impl.node.observers :as observers]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.optional :as optional]
            [quorate.impl.per-node :refer [defstate]]
            [quorate.impl.reloadable :refer [defrecord-once deftype-once]]
            [quorate.impl.threads.background :as background]
            [quorate.impl.threads.pending :as pending]
            [quorate.impl.threads.report :as report]
            [quorate.impl.threads.runner :as runner])
  (:import (java.nio.charset StandardCharsets)
           (java.util.concurrent CompletableFuture)
           (java.util.concurrent.atomic AtomicBoolean AtomicLong)
           (quorate.impl Answer Outbox)
           (quorate.impl.threads.pending Pending)))

(set! *warn-on-reflection* true)

(def ^:private ^:const asides-max
  "Calls that wait for the callbacks thread, not counting answers to submissions."
  65536)

;; ----------------------------------------------------------------------------------------------------- runtime

(defrecord-once Inside
  [handle pending closing machine config monitor callbacks applied registered validate strict? types client? states
   queues observers])

(defn not-a-store
  "The error for an argument `x` that should have been a store."
  [x]
  (errors/error :raft/invalid (str "This is not a store: " (pr-str (class x)) ". Use quorate.kv/open to get one.")))

(defn store-runtime
  "The runtime of `store`. Throws ex-info `:raft/invalid` unless it runs the key-value store, and for a raw view."
  [store]
  (when (:quorate.kv/raw? store)
    (throw (errors/error :raft/invalid "Shared data, locks, queues and logs need the store itself, not its raw view.")))
  (let [rt (:quorate.raft/runtime store)]
    (if (= :kv (:machine (:config rt)))
      rt
      (throw (not-a-store store)))))

(defn closed?
  "True once close has drained the workers and campaigns."
  [^Inside rt]
  (.get ^AtomicBoolean (.-closing rt)))

(defn- worded
  "`failure`, without fluree's \"Raft server shut down.\" if it is a client that was closed."
  [rt failure]
  (if (and (:client? rt) (= :raft/shutdown (:error (ex-data failure))))
    (ex-info "The client was closed." (ex-data failure))
    failure))

(defn closed-error
  "The error for a call on a closed node: the permanent failure of a client, or else `shutdown`."
  ([rt] (closed-error rt (errors/error :raft/shutdown "The store was closed.")))
  ([rt shutdown]
   (if-let [{:keys [code message]} (some-> (:failure rt) deref)]
     (errors/from-code code message {:closed? true})
     (worded rt shutdown))))

(defn check-not-failed
  "Guards a read of a cache: throws the error of a client that has failed permanently and has `:throw-when-failed?`."
  [^Inside rt]
  (when (and (.-client? rt) (:throw-when-failed? (.-config rt)) @(:failure rt))
    (let [cause (closed-error rt)]
      (throw (ex-info (str "This client has failed and closed itself, so its cached data is no longer updated. "
                           "Connect a new client and open the data again. " (ex-message cause))
                      (ex-data cause))))))

(defn member
  "Returns `rt`. For a client, throws ex-info `:raft/invalid`, saying that it cannot do `what`."
  ([rt what] (member rt what "Do this on a member of the cluster."))
  ([rt what remedy]
   (when (:client? rt)
     (throw (errors/error :raft/invalid (str "A client cannot " what ". " remedy))))
   rt))

(defn server
  "The server's name as the user wrote it, for the engine's name; nil for nil. The name of a server that joined later is
  a keyword if all configured ones are."
  [{:keys [servers] :as rt} text]
  (or (get servers text)
      (if (and text (every? keyword? (vals servers)))
        (keyword text)
        text)))

(defn- identity-of
  "The id of this node and its incarnation; nil until it has found its cluster."
  [handle]
  (try
    (let [in   (wire/buffer (engine/control handle abi/op-identity (byte-array 0)))
          node (.getLong in)]
      {:node node, :incarnation (.getLong in)})
    (catch clojure.lang.ExceptionInfo _
      nil)))

(defn ask-identity!
  "The current identity, or the last known one if the engine returns none."
  [rt]
  (swap! (:identity rt) #(or (identity-of (:handle rt)) %)))

(defn entry-id
  "The id, a string, of the submission with `ticket`; nil if the node has no identity yet, and thus has sent nothing."
  [rt ticket]
  (when-let [{:keys [node incarnation]} (if (closed? rt) @(:identity rt) (ask-identity! rt))]
    ;; Ticket 0 marks an entry that never reached the engine.
    (when-not (zero? (long ticket))
      (machine/id-text node incarnation ticket))))

(defn live-status
  "The engine's raw status. Throws ex-info `:raft/shutdown`."
  [rt]
  (codec/read-text (engine/control (:handle rt) abi/op-status (byte-array 0))))

(defn- applied-index
  "The index of the last applied entry. For a state machine in the JVM, our counter is ahead of the engine's, which the
  next poll updates."
  [{:keys [machine]} {:keys [index]} applied]
  (if (and machine index)
    (max (long index) (long applied))
    index))

(def ^:private places
  "The position of each key in a status."
  (zipmap [:name :group :groups :id :incarnation :cluster-id
           :role :connected :gateway :failed :waiting-for :problem :out-of-service
           :stalled :stalled-partitions :host-pause-ms
           :term :leader :leader-address :voted-for :members :peers :level :level-behind :partitions :draining
           :local-replicas :split :unsplittable
           :machine-version :supported-machine-version :machine-version-blockers
           :index :latest-index :snapshot-index :snapshot-term
           :last-log-index :committed-index :applied-log-index :purged-log-index :log-first-index
           :diverged :agreed-index :foreign-peers :writes-refused :version
           :quorum-ack-ms :apply-lag :in-flight :in-flight-bytes :requests :callbacks-waiting :unconfirmed-transactions
           :election :fsync :last-problems :last-error :messages-dropped :monitor-dropped]
          (range)))

(defn- in-order
  "`status` as an ordered map; keys without a place come last, by name."
  [status]
  (->> status
       (sort-by (fn [[k _]] [(get places k (count places)) k]))
       (into [] cat)
       (apply array-map)))

(defstate unconfirmed
  "Counts the transactions that wrote nothing and were answered from the cache, because no leader answered."
  ^AtomicLong [_]
  (AtomicLong.))

(defn status
  "The engine's status with the user's server names, in order; after close the last status, with `:role :closed`."
  [rt]
  ;; The counter is read first, or it could pass the engine's :latest-index.
  (let [applied (.get ^AtomicLong (:applied rt))
        readable (:readable-status rt)
        raw (if (closed? rt)
              @(:last-status rt)
              (try (reset! (:last-status rt) (live-status rt))
                   (catch clojure.lang.ExceptionInfo e
                     (if (= :raft/shutdown (:error (ex-data e)))
                       @(:last-status rt)
                       (throw e)))))]
    (in-order
     (cond-> (assoc raw
                    :index   (applied-index rt raw applied)
                    :name    (server rt (:name raw))
                    :leader  (server rt (:leader raw))
                    :voted-for (server rt (:voted-for raw))
                    :members (mapv #(update % :name (partial server rt)) (:members raw))
                    :foreign-peers (mapv #(update % :name (partial server rt)) (:foreign-peers raw))
                    :diverged (mapv #(update % :server (partial server rt)) (:diverged raw))
                    :callbacks-waiting (pending/waiting (:pending rt)))
       (:client? rt)  (-> (dissoc :voted-for :foreign-peers :diverged) (update :failed abi/error-keywords))
       readable       (readable (partial server rt))
       (:zones raw)   (update-in [:zones :voters] (partial mapv #(update % :name (partial server rt))))
       (:machine-version-blockers raw) (update :machine-version-blockers
                                               (partial mapv #(update % :server (partial server rt))))
       @(:last-error rt) (assoc :last-error @(:last-error rt))
       (:courier rt)  (assoc :messages-dropped (user-transport/dropped (:courier rt)))
       (monitor/on? (:monitor rt)) (assoc :monitor-dropped (monitor/dropped (:monitor rt)))
       (pos? (.get (unconfirmed rt))) (assoc :unconfirmed-transactions (.get (unconfirmed rt)))
       @(:problem rt) (assoc :problem @(:problem rt))
       (and (closed? rt) (:latest-index raw)) (update :latest-index max applied)
       (closed? rt)   (assoc :role :closed, :leader nil)))))

(defn cluster-version
  "The cluster version that this node has applied."
  ^long [rt]
  (long (:level (status rt) 0)))

(defn raft-state
  "The raft state as of now."
  [rt]
  (raft-state/raft-state rt (status rt)))

(defn monitored!
  "Reports the event `[op data]`, which began at `started-ns`, to the monitor, if there is one. `bytes` is the size of
  the entry in `data`."
  ([rt op data started-ns] (monitored! rt op data 0 started-ns))
  ([rt op data bytes started-ns]
   (when (monitor/on? (:monitor rt))
     (monitor/event! (:monitor rt) rt #(raft-state rt) op data bytes started-ns))))

;; ------------------------------------------------------------------------------------------------- submissions

(defn check-timeout
  "Returns `timeout-ms` if it is a positive whole number, else throws ex-info `:raft/invalid`."
  [timeout-ms]
  (if (pos-int? timeout-ms)
    timeout-ms
    (throw (errors/error :raft/invalid
                         (str "A timeout must be a positive whole number of milliseconds, not " (pr-str timeout-ms) ".")
                         {:timeout-ms timeout-ms}))))

(defn- check-open [^Inside rt]
  (when (.get ^AtomicBoolean (.-closing rt))
    (throw (closed-error rt (errors/from-code abi/code-closed "The node is closed.")))))

(defn call!
  "Calls the user's `callback`, unless it is nil, with `x`. Reports exceptions."
  [rt callback x]
  (when callback
    (report/reported [rt :callback] (callback x))))

(defstate ^:private asides
  "Counts the calls of [[pass!]] that wait for the callbacks thread."
  ^AtomicLong [_]
  (AtomicLong.))

(defn pass!
  "Calls `callback`, which may be nil, with `x` on the callbacks thread, or on this one if that has ended. Throws
  ex-info `:raft/overloaded` if too many such calls are waiting."
  [{:keys [callbacks] :as rt} callback x]
  (when callback
    (when (> (.incrementAndGet (asides rt)) asides-max)
      (.decrementAndGet (asides rt))
      (throw (errors/error :raft/overloaded
                           (str "Too many calls are waiting for the callbacks thread (" asides-max
                                "). Wait for some to finish, then retry.")
                           {:limit asides-max})))
    (let [run! (fn []
                 (.decrementAndGet (asides rt))
                 (call! rt callback x))]
      (when-not (runner/offer! callbacks run!)
        (run!))))
  true)

(defmacro ^:private observing
  "Evaluates `body`, which submits a request of `kind` for the local `waiter`, and times it if anybody is listening."
  [[rt kind waiter] & body]
  `(if-let [listeners# @(.-observers ~rt)]
     (observers/submit! listeners# (partial call! ~rt) (partial pass! ~rt) ~kind ~waiter (fn [~waiter] ~@body))
     (do ~@body)))

(defn register!
  "Submits `body` as `kind`, for `waiter`. Returns the ticket. Throws ex-info if the request is not accepted."
  [^Inside rt kind body timeout-ms waiter]
  (observing [rt kind waiter]
    (check-open rt)
    (pending/registering (.-pending rt) (engine/submit! (.-handle rt) kind body timeout-ms) waiter)))

(defn observe-requests!
  "Passes each later request to `listener` when it ends; see `quorate.impl.node.observers`. Returns a function that
  stops that."
  [node listener]
  (observers/add! (:observers (:quorate.raft/runtime node)) listener))

(defn strict?
  "True with `:compat :strict`, which asks for fluree/raft's own behaviour."
  [^Inside rt]
  (.-strict? rt))

(defn- write-failure
  "The ex-info for the submission `ticket`, which may have reached the log. With `:compat :strict` its message is
  exactly fluree's."
  [rt ticket code message data]
  (let [entry-id (entry-id rt ticket)
        failure  (cond-> (worded rt (errors/from-code code message (merge {:id entry-id} data)))
                   (not (strict? rt)) errors/with-timeout-reason)]
    (cond
      (strict? rt)                         failure
      (pending/routed? ticket)             (errors/may-take-effect-unseen failure)
      (pos? (pending/partition-of ticket)) (errors/may-take-effect-in failure (pending/partition-of ticket))
      (:client? rt)                        (errors/may-take-effect-unseen failure)
      :else                                (errors/may-take-effect failure entry-id))))

(defn- entry-failure [rt ticket code message id]
  (write-failure rt ticket code message
                 (cond-> {:operation :new-command}
                   (some? id) (assoc :id id, :entry-id (entry-id rt ticket)))))

(defn- committed?
  "True if the entry with `ticket`, which has failed with `code`, only timed out while it waited for the state machine."
  [rt ticket code]
  (when-let [{:keys [node incarnation]} (when (= abi/code-timeout (long code)) (ask-identity! rt))]
    (let [id (-> (wire/sink) (wire/u64! node) (wire/u64! incarnation) (wire/u64! ticket) wire/built)]
      (try
        (= 2 (long (aget ^bytes (engine/control (:handle rt) abi/op-outcome id) 0)))
        (catch clojure.lang.ExceptionInfo _
          ;; The node has closed, so the outcome stays unknown.
          false)))))

(deftype-once EntryWaiter [rt callback persist id]
  pending/Waiter
  (done! [_ result]
    (when persist (call! rt persist true))
    (when callback
      (report/reported [rt :callback]
        (callback (if (.-client? ^Inside rt) (results/decode (.-types ^Inside rt) result) result)))))
  (failed! [_ ticket code message]
    (when (or callback persist)
      (let [failure (entry-failure rt ticket code message id)]
        (call! rt persist (if (and persist (not (:client? rt)) (committed? rt ticket code)) true failure))
        (when-not (and (strict? rt) (= :raft/not-leader (:error (ex-data failure))))
          (call! rt callback failure))))))

(defn submit-entry!
  "Submits `body` as a command. `callback` gets the result or an ex-info, once; before that, `persist` gets true or the
  same ex-info. Both may be nil. The ex-info has the `id`, unless that is nil. Returns the ticket. Throws like
  [[engine/submit!]], and then nothing was registered."
  ([rt body callback timeout-ms] (submit-entry! rt body callback nil nil timeout-ms))
  ([rt ^bytes body callback persist id timeout-ms]
   (register! rt abi/kind-command body timeout-ms (EntryWaiter. rt callback persist id))))

(defn send-entry!
  "Like [[submit-entry!]], for a caller that needs no ticket, so that the entry may wait in the Outbox; but not without
  a `callback`, which would hear of a bundle's failure. With `raw?`, `body` is the user's byte array, checked by
  [[codec/check-bytes]]."
  [^Inside rt raw? ^bytes body callback persist id timeout-ms]
  (let [^Pending p (.-pending rt)
        waiter     (EntryWaiter. rt callback persist id)
        first-byte (if raw? (int codec/format-bytes) Outbox/NO_FIRST)]
    (observing [rt abi/kind-command waiter]
      (check-open rt)
      (when-not (and callback (.hold ^Outbox (.-outbox p) (int first-byte) body (long timeout-ms) waiter))
        (pending/registering p
                             (if raw?
                               (engine/submit-bytes! (.-handle rt) body timeout-ms)
                               (engine/submit! (.-handle rt) abi/kind-command body timeout-ms))
                             waiter)))))

(deftype-once RequestWaiter [rt kind operation ^CompletableFuture answer decode]
  pending/Waiter
  (done! [_ payload]
    (try
      (.complete answer (decode payload))
      (catch Throwable t
        (.completeExceptionally answer t))))
  (failed! [_ ticket code message]
    (.completeExceptionally answer (if (= abi/kind-command (long kind))
                                     (write-failure rt ticket code message {:operation operation})
                                     (worded rt (errors/from-code code message {:operation operation}))))))

(defn answer
  "A new, incomplete [[Answer]] of the node `_rt`."
  ^Answer [_rt]
  (Answer.))

(defn fail-on-close!
  "Fails `out` with `:raft/shutdown` if the node closes before it completes. Relies on close firing all timers."
  [rt ^Answer out]
  (cond
    (.isDone out) nil
    (closed? rt)  (.completeExceptionally out (closed-error rt (errors/from-code abi/code-closed
                                                                                 "The node was closed.")))
    :else         (runner/cancel-with! out (background/later! rt 60000 #(fail-on-close! rt out)))))

(defn request!
  "Submits `body` as `kind`. Returns a CompletableFuture of `(decode payload)`. Failures have `:operation`, and those of
  a command also `:id`, for [[quorate.raft/outcome]]. Throws if the engine refuses the submission."
  ^Answer [rt kind operation ^bytes body timeout-ms decode]
  (let [answer (answer rt)]
    (register! rt kind body timeout-ms (RequestWaiter. rt kind operation answer decode))
    answer))

(defn timeout-of
  "The `:timeout-ms` of `opts`, checked, or the node's default."
  [rt opts]
  (check-timeout (get opts :timeout-ms (:default-command-timeout (:config rt)))))

(defn consistency-of
  "The engine's number for the `:consistency` of `opts`; linearizable by default. Throws ex-info `:raft/invalid`."
  [opts]
  (let [asked (:consistency opts :linearizable)]
    (or (get wire/consistencies asked)
        (throw (errors/error :raft/invalid
                             (str ":consistency must be :linearizable, :lease or :local, not " (pr-str asked) "."))))))

(defn- barrier-request ^bytes [opts stored-key]
  (wire/built (cond-> (wire/u8! (wire/sink) (consistency-of opts))
                stored-key (wire/raw! stored-key))))

(defn barrier!
  "A CompletableFuture that completes once this node has applied everything committed before the call; its value is the
  last applied index. With `stored-key`, a byte array, it waits only for that key's partition, and its value is that
  partition's revision."
  (^Answer [rt opts] (barrier! rt opts nil))
  (^Answer [rt opts stored-key]
   (request! rt abi/kind-barrier :sync (barrier-request opts stored-key) (timeout-of rt opts)
             (fn [payload] (.getLong (wire/buffer payload))))))

(defn keyed-barrier!
  "A linearizable barrier for `operation` whose key asks a question. Returns a CompletableFuture of `(decode payload)`."
  ^Answer [rt operation question timeout-ms decode]
  (request! rt abi/kind-barrier operation (barrier-request nil question) timeout-ms decode))

(defn immediate-read!
  "Submits `body` as a read or barrier `kind`. Returns a CompletableFuture of the revision in its answer. That is
  completed on the events thread, so what depends on it must not block or call the user's code."
  ^CompletableFuture [rt kind body timeout-ms]
  (let [done (CompletableFuture.)]
    (register! rt kind body timeout-ms
               (observers/immediate (RequestWaiter. rt kind :sync done #(.getLong (wire/buffer %)))))
    done))

(defn immediate-barrier!
  "[[barrier!]] as an [[immediate-read!]]."
  ^CompletableFuture [rt opts stored-key]
  (immediate-read! rt abi/kind-barrier (barrier-request opts stored-key) (timeout-of rt opts)))

(defn request-snapshot!
  "Asks the engine for a snapshot, also on a closing node; see `quorate.impl.node.snapshots`. Returns a
  CompletableFuture of its index. `(wrap waiter)` is the waiter to register."
  ^Answer [^Inside rt timeout-ms wrap]
  (let [answer (answer rt)
        waiter (RequestWaiter. rt abi/kind-snapshot :snapshot answer (fn [payload] (.getLong (wire/buffer payload))))]
    (pending/registering (.-pending rt)
                         (engine/submit! (.-handle rt) abi/kind-snapshot (byte-array 0) timeout-ms)
                         (wrap waiter))
    answer))

(defn control
  "The engine's synchronous answer to `op`."
  ^bytes [rt op body]
  (try
    (engine/control (:handle rt) op body)
    (catch clojure.lang.ExceptionInfo e
      (throw (if (errors/closed? e) (closed-error rt e) e)))))

(defn refresh-local-reads!
  "Makes the next local read of each partition see every write acknowledged before this call. Does no I/O."
  [rt]
  (when (partitions/partitioned? rt)
    (control rt abi/op-catch-up (byte-array 0))))

(defn- counter [metric help value]
  (str "# HELP " metric " " help "\n# TYPE " metric " counter\n" metric " " value "\n"))

(defn- audit-totals []
  (if-let [totals (optional/loaded-var 'quorate.impl.audit/totals)]
    (totals)
    {:dropped 0, :suppressed 0}))

(defn- failed-entries
  "The counter for the state machines of `rt` and its groups, if there are any."
  [rt]
  (let [metric  "quorate_failed_entries_total"
        samples (for [{:keys [machine config ^AtomicLong failed-entries]}
                      (cons rt (map :quorate.raft/runtime (vals @(:groups rt))))
                      :when machine]
                  (str metric (some->> (config/group config) (format "{group=\"%s\"}"))
                       " " (.get failed-entries) "\n"))]
    (when (seq samples)
      (apply str "# HELP " metric " Entries on which the application's state machine threw since this server's start.\n"
             "# TYPE " metric " counter\n" samples))))

(defn metrics
  "The engine's metrics and the `:gauges` of this process, in Prometheus' text format."
  [rt]
  (apply str (String. (control rt abi/op-metrics (byte-array 0)) StandardCharsets/UTF_8)
         (when (= :kv (:machine (:config rt)))
           (counter "quorate_unconfirmed_transactions_total"
                    "Transactions that wrote nothing and were answered from the cache, because no leader answered."
                    (.get (unconfirmed rt))))
         (failed-entries rt)
         (when-not (or (:client? rt) (config/group (:config rt)))
           (let [{:keys [dropped suppressed]} (audit-totals)]
             (str (counter "quorate_audit_dropped_total" "Audit lines that this process could not write." dropped)
                  (counter "quorate_audit_suppressed_total" "Refusals that this process did not log." suppressed))))
         (for [[[metric help] sample] (sort-by key @(:gauges rt))
               :let [samples (sample)]
               :when (seq samples)]
           (apply str "# HELP " metric " " help "\n# TYPE " metric " gauge\n"
                  (for [[labels value] samples]
                    (str metric "{" labels "} " value "\n"))))))
