(ns quorate.test
  "Test support for programs that use Quorate.

  - [[check-reducer]] detects nondeterministic reducers. It needs neither a cluster nor the native library.
  - [[cluster]] starts real nodes in this JVM, on free loopback ports and in a temporary directory, for fault
    injection: tests can kill, pause and partition them.

  See `docs/testing.md` for `clojure.test` and JUnit examples. Invalid arguments throw ex-info `:raft/invalid`."
  (:require [quorate.impl.codec :as codec]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.config :as config]
            [quorate.impl.config.options :as options]
            [quorate.impl.testing.cluster :as cluster]
            [quorate.impl.testing.entries :as entries]
            [quorate.impl.testing.network :as network]
            [quorate.impl.testing.reducer :as reducer])
  (:import (java.util Collection Map)))

(set! *warn-on-reflection* true)

;; ------------------------------------------------------------------------------------------------------ reducers

(def ^:private ^:const seeds-default 100)

(defn- seeds-of [{:keys [seed seeds]}]
  (if seed [seed] (range 1 (inc (long (or seeds seeds-default))))))

(defn- versions-of
  [{:keys [machine-version from-version migrate] :or {machine-version config/machine-version-default}}]
  (when (and migrate (not from-version))
    (throw (errors/error :raft/invalid
                         "To check :migrate, pass :from-version, and a state of that version as :initial-state."
                         {:key :migrate})))
  (when (and from-version (<= (long machine-version) (long from-version)))
    (throw (errors/error :raft/invalid ":from-version must be below :machine-version." {:key :from-version})))
  {:from (or from-version machine-version), :to machine-version})

(defn check-reducer
  "Checks that `reducer`, `(fn [state entry ctx] [state' result])`, is deterministic.

  For each seed, several replicas apply the same encoded entries with a realistic `ctx`. One is a plain rerun, one has
  its maps and sets reordered after each entry, and one goes through snapshot round trips. `opts`:

      :entries            required: a sequence, a function of a java.util.Random, or a test.check generator. The
                          latter two produce a sequence or single non-sequential entries, using no other randomness
      :initial-state      the initial state (nil)
      :seeds              the number of seeds to try, starting at 1 (100)
      :seed               a single seed, to reproduce a failure
      :readers :writers   as in the node's configuration
      :machine-version    the effective version in `ctx` (1)
      :from-version       checks an upgrade to `:machine-version`: `:initial-state` has this version, and each seed
                          chooses the entry before which the version rises
      :migrate            with `:from-version`, as in the node's configuration

  Returns `{:ok? true}` or the first problem found:

      :ok?          false
      :mistake      :clock-or-random   reads a clock or random numbers
                    :outside-state     uses external state, such as an atom, or mutates a value
                    :order             depends on the iteration order of a map or set
                    :record            a record does not survive a snapshot
                    :unreadable        another value cannot be serialized, such as a function
                    :changed           another value changes in a snapshot
                    :lost              depends on something that snapshots drop, such as metadata
                    :migration         `:migrate` throws, or returns nil
      :message      the likely cause and its fix
      :seed         the failing seed
      :entries      the shrunk sequence of entries
      :difference   the `get-in` path to the first difference, starting with :state or :result
      :values       the two replicas' values there, with :quorate.test/absent for a missing one
      :exception    what the reducer, a migration or a snapshot threw at that point, if anything

  As on a node, an exception becomes the entry's result; a warning is logged if every entry throws. A coarse clock is
  detected only if it ticks during the check. Throws ex-info `:raft/unreadable` or `:raft/too-large` for an entry that
  a node would reject."
  [reducer opts]
  (let [opts (options/check! `check-reducer
                             #{:entries :initial-state :seeds :seed :readers :writers :machine-version :from-version
                               :migrate}
                             opts)]
    (when-not (ifn? reducer)
      (throw (errors/error :raft/invalid "The reducer must be a function (fn [state entry ctx] [state' result]).")))
    (reducer/check {:reducer       reducer
                    :initial-state (:initial-state opts)
                    :types         (codec/machine-types opts)
                    :entry-types   (codec/types opts)
                    :writers       (:writers opts)
                    :versions      (versions-of opts)
                    :migrate       (:migrate opts)}
                   (entries/source (:entries opts))
                   (seeds-of opts))))

;; ------------------------------------------------------------------------------------------------------ clusters

(defn cluster
  "Starts `n` servers (1 to 9), named \"a\", \"b\", \"c\" and so on, and waits for them to bootstrap a cluster. Closing
  the result, for example with `with-open`, stops them and deletes their files.

  `config` is a `quorate.raft/start` configuration, or a function from server name to configuration, called on every
  start. Without a state machine, the nodes are `quorate.kv` stores. The cluster sets names, addresses, directories and
  the transport, and defaults to `:timeout-ms` 300 and `:heartbeat-ms` 50.

  Throws like `quorate.raft/start`, and ex-info `:raft/unavailable` if no cluster forms within a minute."
  (^java.io.Closeable [n] (cluster n {}))
  (^java.io.Closeable [n config]
   (cluster/open n (if (instance? Map config) (constantly config) config))))

(defn servers
  "The names of all servers, in order."
  [cluster]
  (:servers cluster))

(defn node
  "The running node or store of `server`, or nil after [[kill!]]."
  [cluster server]
  (get @(:nodes cluster) (cluster/server cluster server)))

(defn client
  "Connects and returns a new client: a store, or a node if the cluster has a state machine. It follows the servers
  through restarts, and is closed with the cluster.

  `opts` are those of `quorate.kv/connect`, except that `:servers` has names (all by default). Types and timeouts
  default to the cluster's. For a `:group` that is a store, add `:machine :kv`.

  [[kill!]], [[pause!]], [[resume!]] and [[partition!]] accept a client in place of a name. A partition that does not
  list a client leaves it connected to every server."
  (^java.io.Closeable [cluster] (client cluster nil))
  (^java.io.Closeable [cluster opts] (cluster/client! cluster opts)))

(defn client-addresses
  "The `:servers` for code that connects by itself, in the order of [[servers]]. They stay valid across restarts."
  [cluster]
  (cluster/client-addresses cluster 'clients (:servers cluster)))

(defn leader
  "The leader's name, or nil. A leader counts only while it is connected to a majority that follows it."
  [cluster]
  (cluster/leader cluster))

(defn until-leader
  "Waits up to `timeout-ms` (30000) for a [[leader]] and returns its name. Throws ex-info `:raft/unavailable` on
  timeout."
  ([cluster] (until-leader cluster 30000))
  ([cluster timeout-ms] (cluster/until-leader cluster timeout-ms)))

(defn kill!
  "Simulates a crash of `server`: its connections break without notice, no snapshot is written, and `:close-fn` is not
  called. After [[restart!]], a reducer replays the entries since its last snapshot.

  Unlike in a real crash, pending requests fail with `:raft/shutdown`, disk writes in progress complete, and your own
  objects, such as atoms and open files, survive."
  [cluster server]
  (cluster/kill! cluster (cluster/endpoint cluster server)))

(defn restart!
  "Restarts `server` with its existing directory, closing it gracefully first if it is running. Returns the new node."
  [cluster server]
  (cluster/restart! cluster (cluster/server cluster server)))

(defn partition!
  "Creates a network partition between `groups`, each a name or a collection of names; unlisted servers form one more
  group. `(partition! cluster \"a\")` isolates one server. Messages between groups are delayed until [[heal!]].
  Replaces any earlier partition."
  [cluster & groups]
  (network/partition! (:network cluster)
                      (mapv (fn [group]
                              (into #{} (map #(cluster/endpoint cluster %))
                                    (if (instance? Collection group) group [group])))
                            groups)))

(defn heal!
  "Heals the network partition. Paused and killed servers are unaffected."
  [cluster]
  (network/partition! (:network cluster) []))

(defn pause!
  "Makes `server` appear suspended until [[resume!]]: its connections stay open but carry no traffic, and its state
  machine applies nothing.

  Unlike on a suspended machine, its clock and engine keep running, so a leader notices the loss of quorum within an
  election timeout, and requests to it time out. This does not simulate a GC pause, during which the engine keeps
  communicating and the node keeps its role."
  [cluster server]
  (cluster/pause! cluster (cluster/endpoint cluster server)))

(defn resume!
  "Resumes `server` after [[pause!]]."
  [cluster server]
  (cluster/resume! cluster (cluster/endpoint cluster server)))

;; ------------------------------------------------------------------------------------------------------- fixture

(def ^:dynamic *cluster*
  "The cluster of [[cluster-fixture]]."
  nil)

(defn cluster-fixture
  "A fixture for `clojure.test/use-fixtures`, `:each` or `:once`: starts a [[cluster]] with the same arguments, binds
  it to [[*cluster*]], and closes it after the tests."
  ([n] (cluster-fixture n {}))
  ([n config]
   (fn [tests]
     (with-open [started (cluster n config)]
       (binding [*cluster* started]
         (tests))))))
