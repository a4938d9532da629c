(ns quorate.raft.configuration
  "The configuration of a node: the map that `quorate.raft/start` takes. A nil value counts as absent. Unknown keys are kept, since
  they may be your own.

      :this-server     this server's name, a string or a keyword (required)
      :servers         the names of all servers, or a map from names to addresses (required)
      :addresses       map from names to addresses \"host:port\", for servers whose name is not an address itself, such as
                       \"host:port\" or \"/ip4/127.0.0.1/tcp/62071\". A single server needs no address
      :listen          address to listen on, if it differs from this server's address
      :log-directory   the data directory (default \"raftlog/\"); each node needs its own
      :reducer         (fn [state entry ctx] [state' result]), pure. `ctx`: `:index :term :time-ms` (the leader's clock)
                       `:seed` (a random long, the same on every node) `:id` (a string, see `outcome`)
      :initial-state   the reducer's first state (nil)
      :state-machine   instead of a reducer: fluree's (fn [entry raft-state] result), which keeps its own state, with
      :snapshot-write :snapshot-reify :snapshot-install :snapshot-xfer :snapshot-list-indexes   as in fluree
      :state-hash      for a :state-machine: (fn [] value); the value must depend on the whole state. The nodes compare it to
                       detect a state that differs
      :machine         :kv instead of a reducer: the key-value store, see `quorate.kv/attach`
      :split-at :raw-split-at   keys, and raw keys, at which a key-value store is initially divided into partitions (`docs/partitions.md`)
      :replicas        how many servers have each partition (3). These three are the same on all servers, for ever
      :split-bytes     splits a partition that grows beyond this size (off); an undivided store needs `quorate.kv/split!` first
      :replace-after-ms    how long a server may be silent before others get its partitions, in ms (1800000)
      :callbacks       :readme or :source: fluree's convention for functions whose arities fit both; see
                       `quorate.impl.config.conventions`
      :send-rpc-fn     fluree's; carries all messages when there are several servers, which then need no addresses. A single
                       server without an address uses it for the servers that are added without one
      :transport       :native (TCP, no :send-rpc-fn needed) or :user. With :user, heartbeats pass through the JVM: a long
                       garbage collection can trigger an election
      :timeout-ms      election timeout (500): a follower starts an election after 1.2 to 1.8 times this without a heartbeat
      :heartbeat-ms    interval of the leader's heartbeats (100); at most half of :timeout-ms
      :default-command-timeout  default timeout of new-entry and all other calls that wait, in ms (4000)
      :transaction-consistency  a store's default `:consistency` for `quorate.data/dosync` (:prefer-linearizable)
      :forward?        true (default): a follower forwards entries to the leader; false: they fail with :raft/not-leader
      :validate        (fn [entry]): returns false or a message, or throws, to refuse an entry before it is logged
      :readers :writers  types that are not built in. `:writers {java.util.Currency (fn [c] ['my/currency (str c)])}`, by class or
                       interface, returns a tag and a form; `:readers {'my/currency #(java.util.Currency/getInstance %)}` makes the value from the
                       form. They apply to this node's entries, the state of its reducer, and values of `quorate.kv`. Both must be pure,
                       and every node must have the reader before any node writes the tag. A tag has a namespace, or is the name of a
                       record class that no longer exists
      :join?           true: only join an existing cluster, never create one (false)
      :read-replica?   true: join without a vote, and leave the cluster on close (false)
      :read-replica-ttl-ms how long this read replica may be silent before the leader removes it, in ms (60000)
      :clients         {:listen \"host:port\"}: opens a port for `quorate.kv/connect` and `quorate.raft/connect`. Optional:
                       `:tokens`, such as [{:token secret, :admin? true}] (`docs/security.md`), and `:max` connections (4096)
      :tls             {:cert file, :key file, :ca file}, PEM files: servers use TLS, and both sides must present a certificate
                       signed by the CA; a server's certificate must name the host of its address (`docs/security.md`).
                       Changed files are reloaded while the node runs
      :insecure        true allows unencrypted traffic to addresses other than localhost without :tls (false)
      :storage         :sled or :fjall, the key-value store's engine (what the directory has, :sled if new; `docs/storage.md`)
      :snapshot-threshold  entries between two snapshots (100000 or more, growing with the state; 100 with :snapshot-write)
      :snapshot-timeout-ms how long a snapshot by your functions may take, in ms (60000)
      :log-keep-entries    log entries kept before a snapshot for followers that lag (20000; with :snapshot-write
                       :log-history (10) times :snapshot-threshold, at least 1000)
      :log-keep-bytes      limit of these entries in bytes (32 MiB, or eight times the size of the snapshot, if that is more, but at
                       most 1 GiB; 1 GiB with :snapshot-write)
      :log-bytes       disk space that the log fills before it reuses its files (256 MiB). Up to 48 MiB are filled with zeros when
                       the log is created: syncs are faster there, which matters under a long load with a thousand entries in flight
      :retry-ms        pause between attempts to find the cluster, in ms (250)
      :session-ms      how long after a process died its locks are free, in ms (10000, and some two seconds more)
      :pause-ms        how long the JVM may stand still without losing its locks, in ms (30000)
      :leader-change-fn  a leader watch that is active from the start; see `add-leader-watch`
      :close-fn        called at the end of `close`, without arguments
      :error-fn        (fn [{:keys [where error message instant]}]): called for errors in your functions
      :command-chan :event-chan  fluree's channels of events, [operation data callback]; need core.async on the class path, are
                       created when absent, and closed by `close`
      :log-level       level of the engine's log lines: :error :warn :info :debug :trace (:info)
      :strict-kind?    true: a reducer and a :state-machine never form a cluster; by default they do, with a warning, if
                       the :state-machine has no snapshot functions
      :strict-config   true: unknown keys are errors; false (default): they cause a warning that names the nearest known key
      :compat          :strict for fluree's own behaviour in four places: a follower's `new-entry` never calls its callback
                       (and :forward? is false); a leader watch gets the two states swapped for :become-leader and the
                       cause :request-votes; unknown keys cause no warning; calls after `close` do nothing and report nothing
      :entries-max :entry-cache-size :catch-up-rounds   accepted for compatibility, without effect"
  (:require [quorate.impl.config :as config]
            [quorate.impl.machine.user-snapshots :as user-snapshots]))

(set! *warn-on-reflection* true)

(defn checked
  "`config` as `quorate.raft/start` would use it, with defaults and derived keys such as `:transport`, without starting anything.
  Throws ex-info `:raft/config`, with the `:key` and a message."
  [config]
  (let [found (config/checked config)]
    (user-snapshots/check! found)
    found))
