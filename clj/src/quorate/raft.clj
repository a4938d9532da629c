(ns quorate.raft
  "Replicated, durable state inside a JVM.

  The concepts:

  - A **cluster** is a few *servers* that keep the same log. Each server runs a **node**: `(start config)` returns a
    map-like value, the first argument of every function here.
  - An **entry** is any EDN value, or a byte array. `(new-entry node entry callback)` sends it to the log, from any node.
    Once it is on the disks of a majority it is **committed**, and every node applies it to its **state machine**, in the
    same order.
  - You provide the state machine: a pure **reducer** `(fn [state entry ctx] [state' result])`, whose state the node
    keeps and writes to snapshots, or fluree's `(fn [entry raft-state] result)`, which keeps its own state.
  - The **callback** gets the result from the state machine of the node that you called, after it applied the entry.
  - The **index** counts entries from 1 and is the same on every node. The **term** counts elections.
  - A reducer's node is a **reference**, like an atom: `@node` is its [[state]], and `add-watch` follows it.
  - A **query** reads that state without an entry, from a node or a client; see [[query]].
  - One node **leads** at a time; a **leader watch** reports changes, and [[lead!]] runs work only there.

  This namespace is also a drop-in replacement for `fluree.raft`: its functions, its configuration and both conventions
  of its callbacks work unchanged; see the table in `docs/from-fluree-raft.md`.

  Errors are ex-infos with `:error` in their data. A call that is refused *throws*, and nothing has happened. A later
  failure is *passed* to the callback, or fails the returned CompletableFuture:

      :raft/config           start: wrong configuration; see `:key`
      :raft/invalid          wrong argument
      :raft/unreadable       thrown: a part of the entry could not be read back; see `:path` and `:class`
      :raft/too-large        thrown: the entry is larger than 8 MiB
      :raft/overloaded       thrown: too many requests in flight; wait for some to finish, then retry
      :raft/command-timeout  no outcome in time; the entry may still commit, see `outcome`
      :raft/not-leader       with :forward? false: another node leads
      :raft/unavailable      no quorum, or no leader, in time, or the server is out of service; nothing was done
      :raft/shutdown         the node was closed
      :raft/state-machine    the reducer threw, or did not return a pair, or a query threw; the state is unchanged
      :raft/denied           a client's token is unknown, or lacks a right; nothing was done
      :raft/no-result        the entry, write or query ran, but its result could not be encoded, decoded or kept
      :raft/membership       impossible membership change; from fluree's operations it is
                             :raft/cannot-add-server or :raft/cannot-remove-server
      :raft/cross-partition  the keys are in several partitions of a store, and must be in one; nothing was done
      :raft/no-space         a store's disks or quota are full, and the write adds data; nothing was done
      :raft/compacted        the log does not reach back that far
      :raft/no-snapshots     the :state-machine has no snapshot functions
      :raft/locked :raft/address-in-use :raft/io :raft/corrupt :raft/refused   start: the message says what to do
      :raft/internal         a bug in Quorate

  Functions that send a request to the cluster (`submit`, `query`, `add-server!`, `remove-server!`, `transfer-leader!`,
  `snapshot!`) return a CompletableFuture: `@` waits and throws the failure itself. The callbacks and futures of a node
  run in order on its callbacks thread. A callback may block, even on another callback or future of the node: after some
  50 ms the following ones continue, in order, on another thread. Up to 256 callbacks can block at a time; the log has a
  warning when that limit is reached.

  A node keeps running when these namespaces are reloaded, as at a REPL; `(running)` finds it.

  All times are milliseconds."
  (:refer-clojure :exclude [sync])
  (:require [clojure.core.protocols :as protocols]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.config.conventions :as conventions]
            [quorate.impl.config.options :as options]
            [quorate.impl.fluree.channels :as channels]
            [quorate.impl.fluree.raft-state :as raft-state]
            [quorate.impl.fluree.watches :as watches]
            [quorate.impl.node :as node]
            [quorate.impl.node.closing :as closing]
            [quorate.impl.node.commands :as commands]
            [quorate.impl.node.describing :as describing]
            [quorate.impl.node.leading :as leading]
            [quorate.impl.node.machine-version :as machine-version]
            [quorate.impl.node.members :as members]
            [quorate.impl.node.outcomes :as outcomes]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.node.printing]
            [quorate.impl.node.queries :as queries]
            [quorate.impl.node.rpc :as rpc]
            [quorate.impl.node.snapshots :as snapshots]
            [quorate.impl.node.state-ref :as state-ref]
            [quorate.impl.node.state-watches :as state-watches]
            [quorate.impl.node.submissions :as submissions]
            [quorate.impl.optional :refer [deferred]]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.starting :as starting]
            [quorate.impl.threads.scopes :as scopes])
  (:import (clojure.lang AFn IBlockingDeref IFn IRef)
           (java.io Closeable)
           (quorate.impl Running)))

(set! *warn-on-reflection* true)

(deferred list-history 'quorate.impl.replay.history/listed)
(deferred replay-to 'quorate.impl.replay.history/state-at)

(defrecord-once Node [id config this-server other-servers]
  Closeable
  (close [node] (closing/close! (::runtime node)))
  ;; fluree's node is a map, which can be called with a key; a record cannot by itself.
  IFn
  (invoke [node k] (get node k))
  (invoke [node k default] (get node k default))
  (applyTo [node args] (AFn/applyToHelper node args))
  IRef
  (deref [node] (state-ref/local (commands/runtime node)))
  (addWatch [node k f] (state-ref/add-watch! (commands/runtime node) node k f) node)
  (removeWatch [node k] (state-watches/remove! (commands/runtime node) k) node)
  (getWatches [node] (state-watches/watchers (commands/runtime node)))
  (getValidator [_] nil)
  (setValidator [_ f] (state-ref/refuse-validator! f))
  IBlockingDeref
  (deref [node ms default] (state-ref/linearizable (commands/runtime node) ms default))
  ;; Inspectors would otherwise dereference the node.
  protocols/Datafiable
  (datafy [node] node))

(defrecord-once RaftCommand [entry id timeout callback])

(defn- runtime
  "The runtime of `node`, which may also be something that holds a node, such as a key-value store, or a raft state."
  [node]
  (or (commands/runtime node)
      (throw (errors/error :raft/invalid (str "Expected a quorate.raft node, not " (pr-str (class node)) ".")))))

;; ------------------------------------------------------------------------------------------------- start, close

(defn- node-of [rt]
  (let [node (with-meta (into (map->Node {::runtime rt}) (node/raft-state rt)) {::runtime rt})]
    (Running/add (:closing rt) node)
    ;; A client that fails closes itself.
    (when (node/closed? rt)
      (Running/remove (:closing rt)))
    node))

(defn start
  "Starts this server's node and returns it: a map-like value with fluree's keys
  `:id :config :this-server :other-servers :watch-fns :msg-queue :log-file`, and with the state read from the disk:
  `:status :leader :term :index :commit :latest-index :snapshot-index :snapshot-term :snapshot-pending :voted-for
  :servers`; `:index` is how far the log has been replayed. The node then connects to the other servers by itself.
  `start` waits until it has loaded its snapshot and replayed its own log, for `:snapshot-timeout-ms` at most.

  `config` is a map. The most common keys; `(doc quorate.raft.configuration)` lists all:

      :this-server     this server's name, a string or a keyword (required)
      :servers         the names of all servers, or a map from names to addresses \"host:port\" (required)
      :log-directory   the data directory (default \"raftlog/\"); each node needs its own
      :reducer         (fn [state entry ctx] [state' result]), pure. `ctx`: `:index :term :time-ms` (the leader's clock)
                       `:seed` (a random long, the same on every node) `:id` (a string, see `outcome`)
      :initial-state   the reducer's first state (nil)
      :query           (fn [state query ctx] result), for `query`
      :machine-version the version of the state machine's code (1 for a reducer); see `machine-version`
      :migrate         (fn [state to] state'), pure; converts a reducer's state when that version rises
      :state-machine   instead of a reducer: fluree's (fn [entry raft-state] result), which keeps its own state, with
                       fluree's :snapshot-write :snapshot-reify :snapshot-install :snapshot-xfer :snapshot-list-indexes
      :state-hash      for a :state-machine: (fn [] value), called between two entries. The value must depend on the
                       whole state; the nodes compare it to detect a state that differs. A :reducer needs none,
                       and neither do README-style snapshot functions
      :send-rpc-fn     fluree's; carries the messages between servers
      :timeout-ms :heartbeat-ms :default-command-timeout   500, 100, 4000
      :leader-change-fn :close-fn :error-fn :validate      your functions
      :compat          :strict for fluree's own behaviour in four places: a follower's `new-entry` never calls its callback
                       (and :forward? is false); a leader watch gets the two states swapped for :become-leader and the
                       cause :request-votes; unknown keys cause no warning; calls after `close` do nothing and report
                       nothing

  A state machine must give the same result on every node: it may only use its arguments, not a clock, a random number
  or a file. A reducer must not depend on the order of unsorted maps and sets, nor on metadata. An exception becomes the
  result of its entry. An error of the JVM, such as a full heap, does not: the server goes out of service before that
  entry.

  Throws ex-info `:raft/config`, or an error of the engine: `:raft/locked`, `:raft/address-in-use`, `:raft/corrupt`,
  `:raft/refused`, `:raft/io`, `:raft/invalid`."
  ^java.io.Closeable [config]
  (starting/member config node-of))

(defn connect
  "Connects to a cluster's state machine as a client, which needs no disk, port or vote. `config` and errors are those
  of `quorate.kv/connect`; `:group` selects a group of [[start-group]].

  Returns a node for [[submit]], [[new-entry]], [[query]], [[sync]], [[status]], leader watches and [[close]]. Each
  entry is applied once, even across a failover. A client has no [[state]]: use [[query]]. The members'
  `:validate` does not see a client's entries; pass one here. An entry with a record fails unless the members have
  its class name in `:readers`.

  Results are encoded like entries, and exceptions arrive as ex-infos. If a result cannot be encoded or decoded, the
  call fails with `:raft/no-result` although the entry was applied. Every member encodes every result, so keep them
  small."
  ^java.io.Closeable [config]
  (starting/client config node-of))

(defn start-group
  "Starts the group `group` beside `node`, and returns it: a node like that of [[start]], which all functions here take.
  A group is a state machine with a log, a leader and an index of its own, on the same servers. It uses the node's port,
  and a directory in its `:log-directory`. A new group starts once all of its servers have started it.

  `group` is a string or a keyword: a letter, then up to 63 of a-z, 0-9, - and _. `config` has a state machine, as for
  [[start]], and what else concerns it: snapshots, log, functions, `:readers` and `:writers`. Addresses, times and
  `:tls` are the node's. With `:servers`, some of the node's, it runs on those only. With `:machine :kv`,
  `quorate.kv/attach` makes a store of it.

  [[close]] closes the group only; closing the node closes its groups. Throws ex-info like [[start]], and `:raft/locked`
  when the group runs."
  ^java.io.Closeable [node group config]
  (starting/group (runtime node) group config node-of))

(defn groups
  "The groups that run beside `node`, a map from their names, strings, to nodes."
  [node]
  @(:groups (runtime node)))

(defn close
  "Closes `node`, and its groups before it: pending requests fail with `:raft/shutdown`, the threads end, the directory
  is unlocked, the channels are closed, and `:close-fn` is called. Returns the result of `:close-fn`, or `:closed`; a
  second call does nothing and returns the same. `with-open` closes a node, too. An interrupt does not end it, and is
  kept for the caller.

  First, if entries were applied since the last snapshot, the state of a `:reducer` is written to a new one. A node that
  is started again with a new reducer then applies only new entries with it. When the snapshot fails, or takes longer
  than `:snapshot-timeout-ms` (60000), the node logs a warning and closes without it. Everything else takes seconds at
  most. Before the node stops serving, `lead!` functions are interrupted, and queue workers get two seconds to finish
  their jobs. The snapshot functions of a `:state-machine` are not called: call [[snapshot!]] before, while their
  resources are still open.

  After `close` returns, no call of the state machine, the reducer, a snapshot function or `:state-hash` begins; entries
  that are left are applied at the next start. It waits five seconds for a call that is running, then logs a warning and
  returns.

  A leader transfers its leadership if a quorum remains, and requests in flight get up to a second to complete."
  [node]
  (closing/close! (runtime node)))

(defn running
  "The open nodes of this JVM, in the order of their start, including those of key-value stores.
  `(run! close (running))` closes nodes whose reference was lost."
  []
  (vec (Running/nodes)))

;; ------------------------------------------------------------------------------------------------------ entries

(defn ^:fluree new-command
  "Sends a [[RaftCommand]], `{:entry :id :timeout :callback}`, to the log, like [[new-entry]]. Its `:id`, any EDN value
  or nil, is stored in the log, see [[register-callback]]. Its `:timeout` is in ms (nil: 5000). Returns true at once.

  `persist-callback` (may be nil) is called once, just before the command's callback: with true if the entry is
  committed, which means on the disks of a majority (in fluree, on the leader's disk alone); otherwise with the ex-info
  that the callback gets, such as `:raft/not-leader` with `{:operation :new-command}`.

  Throws like [[new-entry]], and ex-info `:raft/invalid` if `command` is not a RaftCommand."
  ([node command] (new-command node command nil))
  ([node command persist-callback]
   (when-not (instance? RaftCommand command)
     (throw (errors/error :raft/invalid (str "A command must be a RaftCommand, not " (pr-str (class command)) "."))))
   (if-let [rt (commands/runtime node)]
     (commands/submit-command! rt command persist-callback)
     (commands/put! node command persist-callback))))

(defn new-entry
  "Sends `entry`, any EDN value or a byte array, to the log. Returns true at once. What callbacks send goes together, so
  a slow callback can delay it, and the start of its timeout, by about 25 ms.

  `callback` (may be nil) is called once, with one argument: the result of this node's state machine for the entry,
  which may be nil or false; if a `:state-machine` threw, `{:error \"State machine error: <message>\"}`; otherwise an
  ex-info:

      :raft/command-timeout  \"Command timed out. It may still take effect ...\", `{:operation :new-command :id id}`: no
                             outcome within `timeout-ms` (default :default-command-timeout); ask `(outcome node id)`
      :raft/state-machine :raft/not-leader :raft/unavailable :raft/shutdown

  If the node has a `:state-machine` and functions as in fluree/raft's README, `callback` gets false instead, as that
  README says, and `:error-fn` gets the ex-info. False includes a timeout, after which the entry may still take effect.

  `node` may also be a map with only a command channel, `{:config {:command-chan ch}}`: then the command is put there.
  If 512 commands are waiting already, the call blocks for up to `timeout-ms`, then throws `:raft/overloaded`.

  Throws ex-info, and then the entry was not sent: `:raft/unreadable`, `:raft/too-large`, `:raft/overloaded`,
  `:raft/shutdown`, `:raft/invalid` (refused by :validate, a timeout that is not a positive whole number, a callback
  that is not a function)."
  ([node entry callback]
   (new-entry node entry callback (commands/default-timeout node)))
  ([node entry callback timeout-ms]
   (if-let [rt (commands/runtime node)]
     (commands/submit! rt entry nil (submissions/callback-for rt callback) nil timeout-ms ->RaftCommand)
     (commands/put! node (->RaftCommand entry (str (random-uuid)) timeout-ms callback) nil))))

(defn submit
  "Sends `entry`, any EDN value or a byte array, to the log. Returns a CompletableFuture of the result of this node's
  state machine, which may be nil or false: `@` waits, and throws the failure itself. The future fails with any ex-info
  that [[new-entry]] would pass to its callback, also when a reducer threw; the `{:error ..}` of a `:state-machine` that
  threw is a value.

  `opts`: `:timeout-ms` (default :default-command-timeout); `:id`, any EDN value, stored in the log, see
  [[register-callback]]. `:id` does not deduplicate: two submissions with the same one are both applied. To retry
  safely, put a key into the entry, as in `docs/recipes.md`.

  Throws ex-info like [[new-entry]], and then the entry was not sent."
  (^java.util.concurrent.CompletableFuture [node entry] (submit node entry nil))
  (^java.util.concurrent.CompletableFuture [node entry opts]
   (let [rt   (runtime node)
         opts (options/check! `submit #{:timeout-ms :id} opts)]
     (scopes/begun! (submissions/submit! rt entry (:id opts) (node/timeout-of rt opts) ->RaftCommand)))))

(defn submit!!
  "[[submit]], and waits: returns the result, or throws."
  ([node entry] @(submit node entry))
  ([node entry opts] @(submit node entry opts)))

(defn ^:fluree register-callback
  "Calls `callback` once, when this node applies the command with `id`, sent from any node, with the result of this
  node's state machine; or with ex-info `:raft/command-timeout` after `timeout-ms` (nil: 5000), `:raft/shutdown`, or
  `:raft/overloaded` (65,536 callbacks are waiting). Register before the command is sent: commands that were already
  applied are not found. Several callbacks can wait for one id. Returns true. Throws ex-info `:raft/invalid` for a nil
  id or a timeout that is not a positive whole number."
  [node id timeout-ms callback]
  (if-let [rt (commands/runtime node)]
    (rpc/register! rt id timeout-ms callback)
    (rpc/put! node :register-callback [id timeout-ms] callback)))

(defn outcome
  "What this node knows about the entry with `id`, the string under `:id` of an ex-info or of a reducer's `ctx`:

      {:outcome :applied, :index n}   it took effect
      {:outcome :pending}             not decided yet, or (for a moment after the callback) not yet recorded
      {:outcome :never}               it will never take effect; sending it again is safe
      {:outcome :unknown}             unknown id, too long ago, or a timed-out write to a partition or from a client

  Throws ex-info `:raft/invalid` for a malformed `id`, `:raft/shutdown`."
  [node id]
  (outcomes/outcome (runtime node) id))

;; -------------------------------------------------------------------------------------------------- what it knows

(defn status
  "The current state of `node` and its view of the cluster, read from memory. A map that keeps its keys in this order
  until one is added:

      :name :id :incarnation :cluster-id    identity; `:incarnation` counts the starts of the node
      :groups                               the names of its groups, if there are any; a group has its own name under
                                            `:group`
      :role                                 :leader :follower :candidate :learner :waiting :closed
      :waiting-for :problem                 a sentence when something prevents the node from working, else nil
      :out-of-service                       present while this server refuses entries and linearizable reads, because it
                                            has stopped applying or its state is wrong: the cause and the remedy
      :quota :out-of-space                  with a quota, {:bytes :used-bytes}; present while this server has no room
      :stalled :stalled-partitions          present while its log or store is stalled or failing; the numbers of the
                                            partitions whose replicas here are
      :host-pause-ms                        present once the JVM has not polled the engine for three seconds
      :snapshot-transfers                   present while it sends any: [{:server :group :sent-bytes :total-bytes} ...]
      :term :leader :leader-address         the current leader; nil when none is known
      :members                              [{:name :id :address :voter :matched-log-index} ...]
      :peers                                [{:address :connected :round-trip-us :last-error} ...]
      :level :level-behind                  cluster version that all members support, and the names of members that
                                            prevent a higher one
      :split :unsplittable                  see `quorate.kv/split-progress`; [{:partition :reason} ...] that
                                            :split-bytes cannot split
      :partitions :draining                 with partitions: see `quorate.kv/partitions`, and the servers that give
                                            theirs up to be removed
      :local-replicas                       with partitions: [{:partition :revision :has-leader} ...] on this server
      :machine-version                      the effective one, see `machine-version`
      :supported-machine-version            the version of this server's code
      :machine-version-blockers             [{:server :reason} ...] that keep the effective version below that
      :index                                index of the last entry applied here
      :latest-index                         greater than :index while this node is catching up
      :snapshot-index                       index of the last snapshot
      :last-log-index :committed-index :applied-log-index :purged-log-index   positions in the log, which batches entries
      :diverged                             members whose state differs from the majority's, [{:server :from :to} ...]:
                                            it was the same at index `:from` (0 when unknown) and different at `:to`;
                                            see `rebuild!`
      :agreed-index                         last index at which this node's state was known to match the majority's
      :quorum-ack-ms                        on the leader: ms since a majority last answered it
      :apply-lag :in-flight :in-flight-bytes :requests :callbacks-waiting   load
      :election                             the last election that it saw: {:cause :term :ms-ago}
      :fsync                                {:count :entries :bytes :last-us :mean-us :max-us :recent-us :pending-us}
      :voters :failure-tolerance            the number of voters, and how many more may fail (nil on a follower)
      :zone :zones                          with zones: its own; {:survives? :critical :advice :voters [{:name :zone}]}
      :storage                              of a store: {:engine :keys :data-bytes :disk-bytes :compactions :compaction}
                                            and, in it, :advice once another engine would be faster
      :disk                                 {:free-bytes :total-bytes} of the data directory's file system
      :certificates                         with TLS: [{:kind :file :expires-ms :expiring} ...]
      :last-backup-ms                       when the cluster's last backup was taken, if it has one
      :history                              with :history-retention-ms: {:oldest-revision :oldest-ms :exportable}
      :last-problems                        recent values of :problem, [{:problem :ms-ago} ...]
      :last-error                           {:where :message :at} of the last error in one of your functions, if any
      :warning                              present once a :state-machine without :state-hash has thrown: replicas may
                                            differ
      :messages-dropped                     with your own transport: messages dropped because :send-rpc-fn was too slow

  More keys may follow. A member with a client port has `:clients`, `{:listen :connected :registered :connections}`. A
  client has `:role :client`, `:connected`, `:gateway` (the server it uses), `:reconnects`, and `:failed` (the `:error`
  of a permanent failure, or nil).

  After `close` it returns the last status, with `:role :closed`."
  [node]
  (describing/status (runtime node)))

(defn metrics
  "The node's current metrics in Prometheus' text format. Throws ex-info `:raft/shutdown` after `close`."
  [node]
  (node/metrics (runtime node)))

(defn leader?
  "True if `node` leads, as far as it knows. With a reducer, it must also be in service and have applied all entries of
  earlier leaders, so that it never acts on the past; a `:become-leader` watch waits for that too. Also takes a raft
  state."
  [node]
  (if (::runtime node)
    (describing/leader? (runtime node))
    (= :leader (:status node))))

(defn ^:fluree raft-state
  "The current state of `node` as fluree's raft state: a map with `:id :watch-fns :config :this-server :other-servers
  :status :leader :log-file :term :index :snapshot-index :snapshot-term :snapshot-pending :commit :latest-index
  :voted-for :servers :msg-queue :timeout :timeout-ms :timeout-at`, and, if present, `:command-callbacks` `{id n}`,
  `:pending-server`, `:monitor-fn`.

  `:status` is the `:role` of [[status]]. `:index`, `:commit` and `:latest-index` count entries; the last is greater
  while the node is catching up. `:servers` is `{name {:vote :next-index :match-index :snapshot-index :stats
  {:avg-response ms ...}}}`; its indexes are positions in the log, known only to the leader, and `:vote` is known only
  for this server. `:timeout` is nil; `:timeout-at` is when an election timer set now would expire. The raft state can
  be used in place of the node."
  [node]
  (describing/raft-state (runtime node)))

(defn ^:fluree get-raft-state
  "Calls `callback` with the [[raft-state]], on the callbacks thread. Returns true. Throws ex-info `:raft/overloaded` when 65,536
  such calls wait."
  [node callback]
  (if-let [rt (commands/runtime node)]
    (rpc/raft-state! rt callback)
    (rpc/put! node :raft-state nil callback)))

(defn ^:fluree raft-state-async
  "A core.async promise channel of the [[raft-state]]. Throws ex-info `:raft/invalid` without core.async on the class path."
  [node]
  (let [ch (channels/promise-chan)]
    (get-raft-state node (fn [state] (channels/give! ch state)))
    ch))

(defn ^:fluree logfile
  "The directory of the log files, a java.io.File."
  [node]
  (raft-state/log-file (:config (node/member (runtime node) "read the log"))))

(defn ^:fluree latest-stored-snapshot
  "The index of the last snapshot listed by `:snapshot-list-indexes` of `config`, in either convention; nil without that
  function or without snapshots. Exceptions of the function pass through."
  [{:keys [snapshot-list-indexes] :as config}]
  (when snapshot-list-indexes
    (last (if (= :readme (conventions/convention config :snapshot-list-indexes))
            (snapshot-list-indexes (config/snapshot-directory config))
            (snapshot-list-indexes)))))

(defn ^:fluree event-chan
  "The event channel of `node`; nil without core.async on the class path. See [[invoke-rpc]] for its events."
  [node]
  (get-in node [:config :event-chan]))

(defn sync
  "Waits until this node has applied everything that was committed anywhere in the cluster before the call (ReadIndex), so
  that later reads here are not stale. Returns the index of the last entry applied.

  `opts`: `:timeout-ms`; `:consistency`, `:linearizable` (default) or `:lease`, which needs no answer from a majority
  but relies on clocks that do not drift apart by more than the lease's margin.

  Throws ex-info `:raft/unavailable`, `:raft/command-timeout`, `:raft/shutdown`."
  ([node] (sync node nil))
  ([node opts]
   @(node/barrier! (runtime node) (options/check! `sync #{:timeout-ms :consistency} opts))))

(defn state
  "The reducer's state on this node: with `:consistency :local` (the default) the current one; with `:linearizable` or
  `:lease` the one after a [[sync]] with the same `opts`. `@node` is the local state, and `(deref node ms default)` the
  linearizable one, or `default` if the cluster does not confirm it in time.

  `(add-watch node key f)` calls `(f key node old-state new-state)` after the state has changed on this server, also
  through a snapshot or a migration. Watches run on a thread of their own. Changes may be coalesced, but the last call
  has the latest state, and calls of one watch never overlap. A watch that blocks holds up neither the node nor the
  other watches; its exceptions go to `:error-fn`. Watches end with `remove-watch` or [[close]].

  Throws ex-info `:raft/invalid` for a node without a reducer, and like `sync`. Throws `:raft/unavailable` until the
  node has the cluster's state and has replayed its log, and while its state is known to be wrong; watches are not
  called meanwhile. An explicit `:consistency :local` still reads a wrong state, for diagnosis."
  ([node] (state node nil))
  ([node opts]
   (let [rt   (state-ref/with-reducer (runtime node))
         opts (options/check! `state #{:timeout-ms :consistency} opts)]
     (when-not (= :local (:consistency opts :local))
       (sync node opts))
     (if (= :local (:consistency opts)) (state-ref/for-diagnosis rt) (state-ref/local rt)))))

(defn query
  "Runs the configuration's `:query`, `(fn [state q ctx] result)`, on the reducer's state of one server: this one, or
  the one that a client is connected to. Returns a CompletableFuture of the result. A query takes no log entry, and runs
  beside the reducer without holding it up. `ctx` has the `:index` and the `:machine-version` of `state`.

  `opts`: `:timeout-ms` (default :default-command-timeout); `:consistency`, `:linearizable` (default), `:lease` or
  `:local`, as for [[state]]. From a client, `q` and the result must be values that an entry can hold, and the query may
  run again after a failover.

  Fails with ex-info `:raft/state-machine` if the function threw; `:raft/unavailable` without a quorum or a result in
  time, or while the server replays its log or is out of service; `:raft/overloaded`, `:raft/shutdown`; on a client also
  `:raft/denied`, `:raft/no-result`, and `:raft/invalid` if the server has no `:query`. A member without one throws."
  (^java.util.concurrent.CompletableFuture [node q] (query node q nil))
  (^java.util.concurrent.CompletableFuture [node q opts]
   (queries/query! (runtime node) q (options/check! `query #{:timeout-ms :consistency} opts))))

(defn query!!
  "[[query]], and waits: returns the result, or throws."
  ([node q] @(query node q))
  ([node q opts] @(query node q opts)))

;; ------------------------------------------------------------------------------------------------------ versions

(defn machine-version
  "The effective machine version, or 0 if there is none. A server returns the one that it has applied, without waiting.
  A client asks the cluster, and throws like [[sync]].

  To upgrade a state machine, raise `:machine-version` in its configuration and restart the servers one by one. Once
  every member has the new code, and a dry run of `:migrate` has succeeded on each, the cluster switches at one position
  of its log: `:migrate` is called for each step, and from then on the reducer's `ctx`, or a `:state-machine`'s raft
  state, has the new `:machine-version`. Until then the new code must behave like the old, and any server can be rolled
  back. Afterwards a server with older code goes out of service instead of applying entries."
  [node]
  (let [rt (runtime node)]
    (machine-version/effective rt (node/timeout-of rt nil))))

(defn await-machine-version
  "Waits until the effective [[machine-version]] is at least `version`, and returns it. Call it before you submit
  entries that earlier versions do not know. `opts`: `:timeout-ms` (default :default-command-timeout).

  Throws ex-info `:raft/unavailable`, on a server with the `:blockers` that are not ready and why; `:raft/invalid` if
  this server's own code is older than `version`; `:raft/shutdown`."
  ([node version] (await-machine-version node version nil))
  ([node version opts]
   (let [rt (runtime node)]
     (machine-version/await! rt version
                             (node/timeout-of rt (options/check! `await-machine-version #{:timeout-ms} opts))))))

;; ------------------------------------------------------------------------------------------------------- history

(defn history
  "The committed entries, including those that the reducer refused or threw on, in order, as far back as this server's
  log reaches; `:keep-history` in its configuration keeps more. Their results are not kept. A reducible of

      :index :term   of the entry
      :time-ms       the leader's clock when it sent the entry, in ms since 1970
      :id            of its submission, see `outcome`
      :entry         the value; for the store of `quorate.kv` a byte array, the encoded transaction
      :machine-version   the effective one at the entry, if above 0

  `node` may also be the path of a stopped node's data directory, or of a copy of it. `opts`: `:from` and `:to`, the
  first and the last index. Each reduction reads the log anew, and blocks its thread. It throws ex-info
  `:raft/compacted` when the log does not reach back to `:from`."
  ([node] (history node nil))
  ([node opts]
   (node/member (::runtime node) "read the log")
   (list-history node (options/check! `history #{:from :to :readers} opts))))

(defn state-at
  "The state of the reducer after the entry `index`, 0 for the initial one. It applies the entries since the last
  snapshot before it once more, and blocks. `node` may also be the path of a stopped node's data directory, or of a
  copy of it; then `opts` needs the `:reducer`, and any `:initial-state`, `:readers`, `:machine-version` and `:migrate`.
  The state may include a migration that directly followed the entry. Throws ex-info `:raft/compacted` when the log does
  not reach back that far, see `:keep-history`, and `:raft/invalid` when there is no such entry yet, or no reducer. A
  cluster that began without a machine version needs its first `:initial-state` in `opts` for the entries before its
  oldest snapshot."
  ([node index] (state-at node index nil))
  ([node index opts]
   (node/member (::runtime node) "read the log")
   (when-not (nat-int? index)
     (throw (errors/error :raft/invalid (str "The index must be a non-negative integer, not " (pr-str index) "."))))
   (let [known #{:reducer :initial-state :readers :machine-version :migrate :merge-duplicates-fn}]
     (replay-to node index (options/check! `state-at known opts)))))

(defn explain
  "What happened on this server lately, in words: a vector of its last 256 events, oldest first, each with

      :time-ms  when, in ms since 1970
      :term     the Raft term
      :event    :election :majority :members :connection :disk :pause :problem :refused :split or :snapshot
      :text     one or two sentences, such as \"b is no longer the leader: nothing was heard from it for 612 ms.\""
  [node]
  (describing/events (runtime node)))

;; ------------------------------------------------------------------------------------------------ leader watches

(defn add-leader-watch
  "Calls `f`, on the watches' thread, whenever the leader changes, or only when this server's `event-type` is
  `:become-leader` or `:become-follower`. A second watch under `key` replaces the first. Returns true.

  `f` gets a map:

      :key             as given here
      :event           :become-leader or :become-follower (also when a follower sees another leader, or loses its leader)
      :cause           a keyword, such as :request-votes
      :message         a sentence
      :old-leader :new-leader   names, or nil
      :server          this server
      :old-raft-state :new-raft-state   see `raft-state`

  A watch that is added within one election timeout of [[start]] first gets the event that brought the current leader,
  if there is one, unless you may know of it already: you have sent a request, such as an entry or a [[sync]], or read a
  status or raft state that names a leader. With `{:current? true}` in `opts` any new watch gets that event, and with
  false none does.

  Each watch gets the events after it was added, once and in order. A slow watch does not delay others; it misses
  events, with a warning in the log, only when 1,024 are waiting for it. Exceptions of `f` are logged and reported.
  Throws ex-info `:raft/invalid` for another event type or an `f` that is not a function, `:raft/overloaded` beyond
  1,024 watches."
  ([node key f] (add-leader-watch node key f nil))
  ([node key f event-type] (add-leader-watch node key f event-type nil))
  ([node key f event-type opts]
   (watches/add! (runtime node) key f event-type (:current? (options/check! `add-leader-watch #{:current?} opts)))))

(defn remove-leader-watch
  "Removes the leader watch under `key`, if there is one. Returns true."
  [node key]
  (watches/remove! (runtime node) key))

(defn lead!
  "Calls `(f {:term n})` on a thread of its own whenever this server leads and has applied everything that earlier
  leaders committed, and interrupts that thread when the server no longer leads or goes out of service. Call it on every
  server, for timers and side effects; see `docs/recipes.md`. If `f` returns or throws while the server still leads, it
  is called again after a second. Exceptions go to `:error-fn`, which is also told if `f` ignores its interrupt.

  A deposed leader takes a moment to notice, so two servers may briefly run `f`. Make its effects idempotent, or fence
  them with `:term`, which rises with each leader.

  Returns a Closeable that interrupts `f` and waits for it to return; [[close]] stops it too. Throws ex-info
  `:raft/invalid` for a client, `:raft/shutdown`."
  ^java.io.Closeable [node f]
  (leading/lead! (runtime node) f))

(defn ^:fluree monitor-raft
  "Calls `f` with each of the events of `node` listed here, in order, on its own thread. Replaces an earlier monitor;
  nil removes it. Returns true. For debugging: with a monitor, each event costs building two raft states; without one it
  costs nothing. When 4,096 events are waiting for `f`, further ones are dropped and counted as `:monitor-dropped` in
  [[status]].

  `f` gets `{:time \"0.090ms\" :instant ms :event [op data] :before state :after state}`; the states are without
  `:config`, as of the call of `f`. `op` and `data`:

      :new-command                a RaftCommand that was sent from this node
      :append-entries             entries were applied on this follower: `{:term :leader-id :prev-log-index (last one
                                  reported before) :leader-commit (last one applied) :count}`, once per batch
      :append-entries-response    the same on the leader
      a cause, as in a watch      the leader changed: `{:cause :old-leader :new-leader :server :term :role}`
      :raft-state :add-server :remove-server :register-callback :snapshot :monitor   as given to [[invoke-rpc]]

  Exceptions of `f` are logged and reported."
  [node f]
  (if-let [rt (commands/runtime node)]
    (rpc/monitor! rt f)
    (rpc/put! node :monitor f nil)))

;; -------------------------------------------------------------------------------------------------------- events

(defn ^:fluree invoke-rpc
  "Carries out the operation `op` on `node`, like fluree's event loop. Returns true at once and never throws: errors are
  passed to `callback` (may be nil) as an ex-info. `op`, `data` and the argument of `callback`:

      :new-command        a RaftCommand, or a map with its keys; true, like a persist callback, see [[new-command]]
      :register-callback  [id timeout-ms]; see [[register-callback]]
      :raft-state         nil; the [[raft-state]]
      :monitor            a function or nil; nothing
      :add-server         \"server4\", or [command-id \"server4\"], or [command-id \"server4\" \"host:port\"], or
                          {:server :command-id :address}; at once `{:op :add :server :command-id :message}`, or ex-info
                          :raft/not-leader :raft/cannot-add-server. The change continues in the background, see
                          :pending-server in the [[raft-state]]; a failure is reported to the log and to :error-fn
      :remove-server      the same, without an address; :raft/cannot-remove-server
      :snapshot           anything; the index of the snapshot that this takes
      :close              anything; :raft-closed when the node is closed
      :quorate/message    the bytes that a :send-rpc-fn got; true

  fluree's own messages between servers are refused: Quorate uses different ones."
  [node op data callback]
  (if-let [rt (commands/runtime node)]
    (rpc/dispatch! rt op data callback false)
    (rpc/put! node op data callback)))

(defn ^:fluree invoke-rpc*
  "[[invoke-rpc]] for callers that only have the event channel. Returns true; throws ex-info `:raft/shutdown` when it is
  closed, `:raft/overloaded` when 512 events are waiting and none is taken for 5000 ms."
  [event-chan op data callback]
  (rpc/put! {:config {:event-chan event-chan}} op data callback))

;; --------------------------------------------------------------------------------------------------- membership

(defn- administered [node]
  (node/member (runtime node) "change the membership or the leader"
               "Do this on a member, or with the `quorate` command."))

(defn- change-members! [node operation server address opts]
  (let [rt (administered node)]
    (members/change! rt operation server address (node/timeout-of rt opts))))

(defn add-server!
  "Adds `server` at `address`, \"host:port\", to the cluster. It first copies the log and votes once it has caught up;
  with `:learner? true` in `opts` it never votes. `address` may be nil if the name of the server is its address, the
  configuration has its address, or the messages go through `:send-rpc-fn`. Returns a CompletableFuture of true, which
  completes with the change. Set a long `:timeout-ms` if there is much data to copy.

  Fails with ex-info `:raft/membership` (the message says why), `:raft/unavailable` (also when `server` does not
  answer), `:raft/command-timeout`, `:raft/shutdown`; throws `:raft/config` for an invalid address."
  ([node server] (add-server! node server nil nil))
  ([node server address] (add-server! node server address nil))
  ([node server address opts]
   (let [opts (options/check! `add-server! #{:timeout-ms :learner?} opts)]
     (change-members! node (if (:learner? opts) :add-learner :add) server
                      (members/address-of (administered node) server address) opts))))

(defn remove-server!
  "Removes `server`, which may be this one, from the cluster and from the groups that run on `node`. Returns a
  CompletableFuture of true; fails like [[add-server!]].

  In a store with partitions other servers first get those of `server`, so `:timeout-ms` is ten minutes by default.
  After `:raft/command-timeout` that goes on and ends with the removal, unless [[add-server!]] calls it off."
  ([node server] (remove-server! node server nil))
  ([node server opts]
   (change-members! node :remove server ""
                    (merge (when (partitions/partitioned? (runtime node)) {:timeout-ms members/moving-ms})
                           (options/check! `remove-server! #{:timeout-ms} opts)))))

(defn transfer-leader!
  "Makes `server` the leader. Returns a CompletableFuture of true; fails like [[add-server!]]. The leader of a partition
  is chosen by `quorate.kv/move!`."
  ([node server] (transfer-leader! node server nil))
  ([node server opts]
   (change-members! node :transfer server "" (options/check! `transfer-leader! #{:timeout-ms} opts))))

(defn snapshot!
  "Takes a snapshot on this node now. Returns a CompletableFuture of its index, which completes when it is on the disk.
  Fails with ex-info if it cannot be written, e.g. because the state holds a function, or a `:state-machine` has no
  `:snapshot-write`. Throws `:raft/invalid` for a store with partitions."
  ([node] (snapshot! node nil))
  ([node opts]
   (let [rt (node/member (runtime node) "take a snapshot")]
     (when (partitions/partitioned? rt)
       (throw (errors/error :raft/invalid
                            (str "A partitioned store has no single snapshot; each partition takes its own (see "
                                 ":snapshot-threshold)."))))
     (snapshots/take! rt (node/timeout-of rt (options/check! `snapshot! #{:timeout-ms} opts))))))

(def ^:private ^:const rebuild-timeout-ms "Long enough to transfer a large state." 600000)

(defn rebuild!
  "Replaces this node's state, which the status lists as `:diverged`, with the state of a member that agrees with the
  majority. Returns a CompletableFuture of the index from which on the states agree. A leader first transfers its
  leadership; this node applies nothing meanwhile. Fails with ex-info if no member could send a state; then this node's
  state is unchanged. Not for a `:state-machine`: close its node, move its directory and its state aside, and start it
  again. `opts`:

    :from        the server to copy. It is required if no majority agrees
    :timeout-ms  600000"
  ([node] (rebuild! node nil))
  ([node opts]
   (let [rt   (runtime node)
         opts (options/check! `rebuild! #{:from :timeout-ms} opts)]
     (rpc/rebuild! rt (:from opts) (:timeout-ms opts rebuild-timeout-ms)))))

;; ----------------------------------------------------------------------------------------------------- printing

(defn summary
  "A line about `node`: name, role, term, leader, index."
  [node]
  (describing/summary (runtime node)))

(printing/print-as! Node #(str "quorate.raft/Node " (summary %)))
