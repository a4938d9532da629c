(ns quorate.impl.config.settings
  "Every setting of nodes, clients and the standalone server. Validation, the engine's configuration, variables, flags,
  `quorate serve --help` and the tables of the manual all follow from these rows:

    :key         the key in a configuration map
    :in          where it applies: :node; :store, a node with the key-value store; :group, set by each group itself;
                 :client; :server, the standalone server; :http, the `:limits` of any HTTP server
    :inherited?  a group has its node's value, unless it may set its own and does
    :type        :ms, :bytes, :count, :flag, :function, :any, or a vector of keywords. Only for variables: :port, :text,
                 :host (to bind), :file, :directory, :list, :split-keys
    :valid       `[description predicate]` for a value that is not of one of these types
    :range       `[least most]` of a number, which must otherwise be positive; either may be nil
    :default     a value; `:default-text` describes one that depends on something else
    :doc         Markdown, with links relative to `docs`. The first sentence is the line in `--help`. Without it, the
                 setting is left out of the manual
    :engine      true passes the value to the engine; a keyword is the engine's name for it
    :engine-checks-range?  the engine rather than the JVM refuses a value outside the `:range`
    :variable    the standalone server's variable, which starts with QUORATE_ if it is new. It also names the flag. A
                 setting of the node is passed on to it
    :variable-range  the variable's range, if it is narrower
    :placeholder     its value in `--help`, if the type does not say enough
    :plain-name  for a variable that is read with and without QUORATE_: whether an invalid value under the plain name
                 is :refused or :ignored, see `quorate.ring.config.environment`
    :same-on-all?  the command that adds a server repeats this flag"
  (:require [clojure.string :as str]
            [quorate.impl.codec.abi :as abi])
  (:import (java.io File)))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

(defn server-name? "True for a keyword or a non-empty string." [x] (or (and (string? x) (not= "" x)) (keyword? x)))
(defn text? "True for a string that is not blank." [x] (and (string? x) (not (str/blank? x))))

(defn- path? [x] (or (text? x) (instance? File x)))
(defn- sequence-of [item?] #(and (sequential? %) (every? item? %)))
(defn- map-of [key? value?] #(and (map? %) (every? key? (keys %)) (every? value? (vals %))))
(defn- files [& ks] #(and (map? %) (= (set ks) (set (keys %))) (every? path? (vals %))))

(def ^:private this-server ["the name of this server, a string or a keyword" server-name?])

(def ^:private servers
  [{:key :this-server, :in #{:node}, :inherited? true, :valid this-server, :default-text "required"
    :doc "This server's name, a string or keyword from `:servers`. The data directory is tied to it"}
   {:key :servers, :in #{:node :group}, :inherited? true, :default-text "required"
    :valid ["a vector of server names, or a map from names to addresses"
            (some-fn (sequence-of server-name?) (map-of server-name? any?))]
    :doc "A map from names to addresses, or a vector of names. Use the same value on every server"}
   {:key :addresses, :in #{:node}, :inherited? true
    :valid ["a map from server names to addresses, \"host:port\"" (map-of server-name? any?)]
    :doc "Addresses by name, if `:servers` is a vector of names that are not addresses"}
   {:key :listen, :in #{:node}, :valid ["an address, \"host:port\"" text?], :default-text "own address", :engine true
    :doc "The address to bind, if it differs from the advertised one: behind NAT, or for all interfaces"}
   {:key :log-directory, :in #{:node}, :valid ["the path of a directory" path?], :default "raftlog/"
    :doc "The data directory. Each node needs its own"}
   {:key :clients, :in #{:node}, :type :any ; Checked separately, so that its tokens are never printed.
    :doc "`{:listen \"host:port\"}` opens the client port. Optional: [`:tokens`](security.md), `:max` connections
          (4096; as many again may be open for late keepalives), and the address
          to [`:advertise`](clients.md#server-discovery)"}
   {:key :transport, :in #{:node}, :inherited? true, :type [:native :user], :default-text "by `:send-rpc-fn`"
    :doc "The engine's TCP transport, or your `:send-rpc-fn`. With the latter, heartbeats pass through the JVM, so a
          long garbage collection can trigger an election. `:user` if there is a `:send-rpc-fn` and several servers"}
   {:key :send-rpc-fn, :in #{:node}, :inherited? true, :type :function
    :doc "A custom transport; see [From fluree/raft](from-fluree-raft.md). A single server without an address,
          `:listen` or `:tls` can grow over either transport: it uses TCP for servers that are added with a
          `host:port`. With an address, it needs `:transport :user` to use this function"}

   {:key :name, :in #{:server}, :variable "NAME", :plain-name :ignored, :type :text, :placeholder "NAME"
    :default-text "`HOST:PORT`"
    :doc "This server's name, which its data is tied to. Letters, digits and `. _ - : [ ]`; the default calls 127.0.0.1
          `localhost`. A named server can move to another host"}
   {:key :host, :in #{:server}, :variable "HOST", :type :text, :placeholder "HOST"
    :default-text "from `CLUSTER`, or 127.0.0.1"
    :doc "The address that others connect to"}
   {:key :port, :in #{:server}, :variable "PORT", :type :port, :default 3000, :default-text "from `CLUSTER`, or 3000"
    :doc "HTTP port"}
   {:key :listen, :in #{:server}, :variable "LISTEN", :plain-name :ignored, :type :host, :default-text "`HOST`"
    :doc "The address to bind; 0.0.0.0 for all interfaces"}
   {:key :raft-port, :in #{:server}, :variable "RAFT_PORT", :type :port, :default-text "`PORT` + 10000"
    :doc "Port for traffic between servers"}
   {:key :client-port, :in #{:server}, :variable "CLIENT_PORT", :plain-name :ignored, :type :port
    :default-text "disabled"
    :doc "Port for Clojure and Java [clients](clients.md). It uses TLS if `TLS_CERT` is set, and accepts the same
          tokens as HTTP"}
   {:key :client-listen, :in #{:server}, :variable "CLIENT_LISTEN", :plain-name :ignored, :type :host
    :default-text "loopback"
    :doc "The address that the client port binds. One beyond loopback, such as 0.0.0.0, requires TLS or `INSECURE`"}
   {:key :client-advertise, :in #{:server}, :variable "QUORATE_CLIENT_ADVERTISE", :type :text, :placeholder "HOST:PORT"
    :default-text "automatic"
    :doc "The address for clients that [discover servers](clients.md#server-discovery). Set it behind NAT"}
   {:key :data-dir, :in #{:server}, :variable "DATA_DIR", :type :directory, :default-text "`data/PORT`"
    :doc "The data directory. A non-ASCII path needs a suitable locale, such as `LC_ALL=C.UTF-8`"}
   {:key :cluster, :in #{:server}, :variable "CLUSTER", :type :list, :placeholder "NAME=URL,..."
    :doc "The servers, [with or without this one](deployment.md#one-configuration-for-all-servers). Comma-separated:
          `http://host:port`, or `NAME=http://host:port` for named ones. `localhost` equals 127.0.0.1, but not
          127.0.0.2 or `::1`"}

   {:key :join?, :in #{:node :server}, :inherited? true, :type :flag, :default false, :engine :join-only
    :variable "JOIN"
    :doc "Only join an existing cluster, never bootstrap one. An empty server retries until a member responds; one
          with data starts normally. Set it on the added and replacement servers of a `:state-machine`"}
   {:key :zone, :in #{:node :server}, :type :text, :valid ["the name of a zone, a string" text?], :engine true
    :variable "QUORATE_ZONE", :placeholder "NAME"
    :doc "This server's [zone](operations.md#zones), such as a data centre. Replicas of partitions are spread over zones
          once every voter has one"}
   {:key :read-replica?, :in #{:node :server}, :type :flag, :default false, :engine :read-replica
    :variable "READ_REPLICA", :plain-name :ignored
    :doc "Join as a non-voting member that leaves when it stops. It never bootstraps a cluster"}
   {:key :read-replica-ttl-ms, :in #{:node :server}, :type :ms, :range [1000], :default 60000, :engine true
    :variable "READ_REPLICA_TTL_MS", :variable-range [1000 999999999], :plain-name :ignored
    :doc "Time until the leader removes this read replica if it is unreachable"}])

(def ^:private security
  [{:key :tls, :in #{:node}, :inherited? true
    :valid ["a map of PEM files, {:cert file, :key file, :ca file}" (files :cert :key :ca)]
    :doc "`{:cert file, :key file, :ca file}`: PEM files for [mutual TLS](security.md), reloaded when they change"}
   {:key :insecure, :in #{:node :client}, :inherited? true, :type :flag, :default false, :engine true
    :doc "Allow non-loopback addresses without `:tls`. For trusted networks only"}
   {:key :audit-writes?, :in #{:node :server}, :inherited? true, :type :flag, :default false, :engine :audit-writes
    :variable "QUORATE_AUDIT_WRITES"
    :doc "Put every write of a client into the [audit log](security.md#audit-log). Otherwise it has only administrative
          and bulk operations, and refusals"}

   {:key :tls-cert, :in #{:server}, :variable "TLS_CERT", :type :file
    :doc "This server's certificate chain, in PEM format"}
   {:key :tls-key, :in #{:server}, :variable "TLS_KEY", :type :file
    :doc "Its private key"}
   {:key :tls-ca, :in #{:server}, :variable "TLS_CA", :type :file
    :doc "The cluster's CA; the three files enable TLS between servers. Set all three or none"}
   {:key :https?, :in #{:server}, :variable "HTTPS", :plain-name :refused, :type :flag, :default false
    :doc "Serve HTTPS with the same files. This admits remote clients that have a [token](security.md#tokens).
          `CLUSTER` must then use https URLs"}
   {:key :admin-token, :in #{:server}, :variable "ADMIN_TOKEN", :plain-name :refused, :type :text, :placeholder "TOKEN"
    :doc "An [admin token](security.md#tokens); prefer the variable, since `ps` shows flags. At least 16 characters"}
   {:key :allowed-hosts, :in #{:server}, :variable "ALLOWED_HOSTS", :plain-name :ignored, :type :list
    :placeholder "HOST,..."
    :doc "[Other names](security.md#browsers-and-proxies) for this server, such as its proxy's. Comma-separated:
          `host`, `host:port` or `*`"}
   {:key :assume-no-tokens?, :in #{:server}, :variable "ASSUME_NO_TOKENS", :plain-name :ignored, :type :flag
    :default false
    :doc "Need [no quorum](security.md#without-a-majority) to confirm that no tokens exist. Only for clusters that
          never use them"}
   {:key :insecure?, :in #{:server}, :variable "INSECURE", :type :flag, :default false
    :doc "Allow remote hosts without HTTPS or tokens. See [Security](security.md)"}])

(def ^:private state-machine
  [{:key :reducer, :in #{:node :group}, :valid ["a function (fn [state entry ctx] [state' result])" ifn?]
    :doc "A pure `(fn [state entry ctx] [state' result])`; see [State machines](state-machines.md). `ctx` has
          `:index`, `:term`, `:id`, `:time-ms` (the leader's clock), `:seed` (random, but the same on every node) and
          `:machine-version`"}
   {:key :query, :in #{:node :group}, :valid ["a function (fn [state query ctx] result)" ifn?]
    :doc "`(fn [state query ctx] result)`, which answers [queries](queries.md) of a reducer's state without a log entry.
          `ctx` has the `:index` and `:machine-version` of that state"}
   {:key :initial-state, :in #{:node :group}, :type :any, :default-text "nil"
    :doc "The reducer's initial state. All servers of a new cluster need the same"}
   {:key :machine-version, :in #{:node :group}, :type :count, :range [0 2147483647], :engine true
    :default-text "1; 0 for a `:state-machine`"
    :doc "The version of your state machine's code. Raise it with each [change](changing-a-reducer.md). The cluster
          switches to it once every member has it, and older code then stops applying entries"}
   {:key :migrate, :in #{:node :group}, :valid ["a function (fn [state to] state')" ifn?]
    :doc "A pure `(fn [state to] state')`, called for each step when a reducer's `:machine-version` rises. It needs an
          explicit `:machine-version`"}
   {:key :state-machine, :in #{:node :group}, :valid ["a function (fn [entry raft-state] result)" ifn?]
    :doc "`(fn [entry raft-state] result)`, which manages its own state, as in fluree/raft"}
   {:key :machine, :in #{:node :group}, :type [:kv]
    :doc "The key-value store; `kv/attach` turns such a node into a store"}
   {:key :validate, :in #{:node :group :client}, :type :function
    :doc "`(fn [entry])`, called before submission. It rejects the entry by returning false or a message, or by
          throwing"}
   {:key :strict-kind?, :in #{:node :group}, :type :flag, :default false, :engine :strict-kind
    :doc "Refuse [another kind of state machine](changing-a-reducer.md#changing-the-kind-of-state-machine) even if it
          could replay the log"}
   {:key :readers, :in #{:node :group :client}
    :valid ["a map from tags, symbols, to functions (fn [form] value)" (map-of symbol? ifn?)]
    :doc "`{tag (fn [form] value)}`, for [types beyond EDN](clojure.md#records-and-other-types). Every node needs the
          reader before any node writes the tag"}
   {:key :writers, :in #{:node :group :client}
    :valid ["a map from classes to functions (fn [value] [tag form])" (map-of class? ifn?)]
    :doc "`{class (fn [value] [tag form])}`, by class or interface. Readers and writers must be pure"}
   {:key :merge-duplicates-fn, :in #{:node :group}, :type :function
    :doc "Opens a snapshot in which a map has equal keys, as releases before 0.6.0 could write.
          `(fn [path earlier later])` returns the value to keep; equal elements of a set become one"}
   {:key :typed-snapshots?, :in #{:node :group}, :type :flag, :default true
    :doc "Whether the value of a README-style `:snapshot-reify` reaches `:snapshot-install` with its number and
          collection types, as a reducer's state does"}
   {:key :state-hash, :in #{:node :group}, :type :function
    :doc "`(fn [] value)`, a digest of a `:state-machine`'s whole state, used to detect
          [divergence](clojure.md#state-divergence). The default is a README-style `:snapshot-reify`"}])

(def ^:private partitions
  [{:key :split-at, :in #{:store}, :valid ["a vector of keys other than nil" (sequence-of some?)]
    :doc "A vector of split keys in any order; each starts a partition. A string or vector sorts before all keys that
          it is a prefix of"}
   {:key :raw-split-at, :in #{:store}
    :valid ["a vector of byte arrays or strings" (sequence-of (some-fn bytes? string?))]
    :doc "Split keys for the `raw-` functions: byte arrays or UTF-8 strings. At most 63 split keys in total"}
   {:key :split-at, :in #{:server}, :variable "SPLIT_AT", :plain-name :refused, :type :split-keys
    :placeholder "KEY,..."
    :doc "[Partitions](operations.md#partitions) a new store at these keys. Up to 63, comma-separated, in any order,
          percent-encoded (`%2C` for a comma, `%25` for `%`). The same on all servers, and unchanged by later splits"}
   {:key :replicas, :in #{:store :server}, :type :count, :range [1 64], :engine-checks-range? true, :default 3
    :variable "REPLICAS", :plain-name :refused
    :doc "Replicas per partition, if there are enough servers. Without split keys, setting it makes one partition.
          Permanent, and the same on all servers"}
   {:key :split-bytes, :in #{:store :server}, :type :bytes, :range [1024], :engine-checks-range? true
    :default-text "never", :engine true, :variable "SPLIT_BYTES", :plain-name :ignored
    :doc "[Splits partitions](partitions.md#split-by-size) that outgrow this size. Set it on every server. An
          unpartitioned store must first be split by hand"}
   {:key :replace-after-ms, :in #{:store :server}, :type :ms, :default 1800000, :engine true
    :variable "REPLACE_AFTER_MS", :variable-range [1000 999999999], :plain-name :ignored
    :doc "Time until an unreachable server's replicas are moved. Keep it above the time of a restart"}])

(def ^:private timeouts
  [{:key :default-command-timeout, :in #{:node :group}, :inherited? true, :type :ms, :default 4000
    :doc "Timeout for calls without `:timeout-ms`"}
   {:key :transaction-consistency, :in #{:node :group :client}, :inherited? true
    :type [:prefer-linearizable :linearizable :lease :local], :default :linearizable
    :doc "The default level of [transactions that write nothing](distributed-data.md#transactions-that-write-nothing)"}
   {:key :catch-up, :in #{:node :client}, :type [:before-grant :before-read], :default :before-grant
    :doc "Whether locks and jobs [wait](locks.md#visibility) for a structure whose partition is down, or its reads do"}
   {:key :timeout-ms, :in #{:node :server}, :inherited? true, :type :ms, :range [10 600000], :engine-checks-range? true
    :default 500, :engine :election-timeout-ms
    :variable "ELECTION_TIMEOUT_MS", :plain-name :refused, :same-on-all? true
    :doc "Election timeout, the same on all servers. A follower starts an election after 1.05 to 1.45 timeouts without
          a heartbeat. Raise it if slow round trips are reported. At least two heartbeat intervals, and twice the
          round-trip time plus one interval"}
   {:key :heartbeat-ms, :in #{:node :server}, :inherited? true, :type :ms, :range [5], :engine-checks-range? true
    :default 100, :engine true
    :variable "HEARTBEAT_MS", :variable-range [5 300000], :plain-name :ignored, :same-on-all? true
    :doc "Heartbeat interval"}
   {:key :retry-ms, :in #{:node}, :inherited? true, :type :ms, :default 250, :engine true
    :doc "Delay between attempts to find the cluster"}
   {:key :session-ms, :in #{:node}, :inherited? true, :type :ms, :range [1000], :default abi/session-ms, :engine true
    :doc "The [session timeout](locks.md#session-timeout), which releases a dead process's locks and ephemeral keys"}
   {:key :pause-ms, :in #{:node :client}, :inherited? true, :type :ms, :range [2000], :default 30000, :engine true
    :doc "The longest JVM pause, such as a garbage collection, that a session survives"}
   {:key :forward?, :in #{:node :group}, :inherited? true, :type :flag, :default true, :engine :forward
    :doc "If false, a follower fails submissions with `:raft/not-leader` instead of forwarding them. Such a server
          cannot use locks or `:while-alive?`"}

   {:key :command-timeout-ms, :in #{:server}, :variable "COMMAND_TIMEOUT_MS", :type :ms, :range [50 600000]
    :default 4000
    :doc "How long a request waits for the cluster"}
   {:key :shutdown-delay-ms, :in #{:server}, :variable "SHUTDOWN_DELAY_MS", :plain-name :ignored, :type :ms
    :range [0 600000], :default 0
    :doc "How long to keep serving after SIGTERM while `/_ready` and `/_health` fail. See
          [Shutdown](deployment.md#shutdown-and-rolling-restarts)"}])

(def ^:private storage
  [{:key :storage, :in #{:node :group :server}, :type [:sled :fjall], :default-text "unchanged; sled if new"
    :engine true, :variable "STORAGE", :plain-name :ignored, :same-on-all? true
    :doc "The [storage engine](storage.md); converts existing data. Only the key-value store has one"}
   {:key :native-memory-bytes, :in #{:node :server}, :inherited? true, :type :bytes, :engine true
    :valid ["a number of bytes, at least 96 MiB" #(and (int? %) (<= 100663296 (long %)))]
    :default-text "automatic", :variable "QUORATE_NATIVE_MEMORY_BYTES", :variable-range [100663296 999999999999]
    :doc "The whole process's [budget for native memory](memory.md). It shrinks caches, and refuses no write. At least
          96 MiB. By default, a server derives it from its container's limit, and an embedded node has none"}
   {:key :snapshot-threshold, :in #{:node :group}, :type :count, :default-text "by size", :engine :snapshot-commands
    :doc "Entries between snapshots (100 with `:snapshot-write`). By default the interval
          [grows with the state](storage.md#snapshots)"}
   {:key :snapshot-timeout-ms, :in #{:node :group}, :type :ms, :default 60000, :engine true
    :doc "Time limit for a snapshot of your state machine"}
   {:key :log-keep-entries, :in #{:node :group}, :type :count, :default 20000, :engine true
    :doc "Entries retained before a snapshot. Raise it if short outages cause snapshot transfers. With
          `:snapshot-write`, the default is `:log-history` times `:snapshot-threshold`, and at least 1000"}
   {:key :log-keep-bytes, :in #{:node :group}, :type :bytes, :default 33554432, :engine true
    :doc "Size limit for those entries: this or eight times the snapshot, whichever is larger, up to 1 GiB. A short log
          reuses its files, which speeds up writes. With `:snapshot-write`, the default is 1 GiB"}
   {:key :keep-history, :in #{:node :group}, :type :count, :default 0, :engine true
    :doc "Entries to retain, with their snapshots, for [history and replay](replay.md)"}
   {:key :history-retention-ms, :in #{:node :group :server}, :type :ms, :range [0], :default 0, :engine true
    :variable "QUORATE_HISTORY_RETENTION_MS", :variable-range [0 31536000000], :same-on-all? true
    :doc "How long to retain history, so that a wrong delete can be undone. It is [dropped early](storage.md#history)
          if the disk runs short. 0 is off"}
   {:key :log-bytes, :in #{:node :group}, :type :bytes, :range [65536], :default 268435456, :engine true
    :doc "Disk space that the log fills before it reuses files"}
   {:key :disk-reserve-bytes, :in #{:node :server}, :type :bytes, :range [0], :default-text "64 MiB", :engine true
    :variable "QUORATE_DISK_RESERVE_BYTES"
    :doc "Free disk space to [keep for deletes](operations.md#out-of-disk-space). Below it, writes that add data are
          refused. The default follows `:log-bytes`, and is less on a tiny disk; 0 turns it off"}
   {:key :compaction-reserve?, :in #{:node :server}, :type :flag, :default false, :engine :compaction-reserve
    :variable "QUORATE_COMPACTION_RESERVE"
    :doc "Also keep enough disk space free to compact the store. That is twice the size of its data"}
   {:key :quota-bytes, :in #{:node :server}, :type :bytes, :range [1024], :default-text "unlimited", :engine true
    :variable "QUORATE_QUOTA_BYTES"
    :doc "The [quota](operations.md#out-of-disk-space) for the keys and values on this server. It covers all of its
          partitions and groups"}])

(def ^:private callbacks
  [{:key :leader-change-fn, :in #{:node :group :client}, :type :function
    :doc "A [leader watch](clojure.md#leadership) registered at startup"}
   {:key :error-fn, :in #{:node :group :client}, :type :function
    :doc "`(fn [{:keys [where error message instant]}])`, called when a callback throws, [watches](keys.md#watch)
          lose contact with the cluster, a snapshot or migration fails, or this server diverges, gets stuck, loses its
          log or goes out of service"}
   {:key :listener-backlog-bytes, :in #{:node :group :client}, :inherited? true, :type :bytes
    :default-text "shared by the process"
    :doc "A fixed bound on the data that waits for each [slow listener](keys.md#slow-listeners)"}
   {:key :close-fn, :in #{:node :group :client}, :type :function
    :doc "Called without arguments at the end of `close`"}
   {:key :log-level, :in #{:node :client}, :inherited? true, :default :info, :engine true
    :valid ["one of :error :warn :info :debug :trace" #{:error :warn :info :debug :trace}]
    :doc "The engine's log level: `:error` `:warn` `:info` `:debug` `:trace`. `QUORATE_LOG` overrides it"}
   {:key :strict-config, :in #{:node}, :inherited? true, :type :flag
    :default-text "true; false for a `:state-machine`"
    :doc "Treat unknown keys as errors rather than warnings. Keys with a namespace are always yours"}
   {:key :engine, :in #{:node}, :inherited? true, :type [:node :echo], :default :node}])

(def ^:private fluree
  (concat
   (for [[k doc] [[:snapshot-write "Writes a snapshot of a `:state-machine`"]
                  [:snapshot-reify "Loads a snapshot"]
                  [:snapshot-install "Stores a part of a snapshot from another server"]
                  [:snapshot-xfer "Reads a part of a snapshot for another server"]
                  [:snapshot-list-indexes "Lists the stored snapshots"]]]
     {:key k, :in #{:node :group}, :type :function, :doc doc})
   [{:key :log-history, :in #{:node :group}, :type :count, :default 10
     :doc "With `:snapshot-write`, how many snapshot intervals of log to retain"}
    {:key :callbacks, :in #{:node}, :inherited? true, :type [:readme :source]
     :doc "Which of fluree's two calling conventions to use when arities are ambiguous"}
    {:key :compat, :in #{:node}, :inherited? true, :valid [":strict or nil" #{:strict}]
     :doc "`:strict` reproduces [fluree's behaviour](from-fluree-raft.md#compat-strict) where code may rely on it"}]
   (for [k [:command-chan :event-chan]]
     {:key k, :in #{:node :group}, :type :any
      :doc "A core.async channel; created automatically if core.async is on the class path"})
   (for [k [:entries-max :entry-cache-size :catch-up-rounds]]
     {:key k, :in #{:node :group}, :type :count, :doc "Accepted and ignored"})))

(def ^:private clients
  [{:key :servers, :in #{:client}, :default-text "required", :engine true
    :valid ["a vector of client port addresses, \"host:port\"" (every-pred (sequence-of string?) seq)]
    :doc "Client ports, as `[\"host:port\" \"[::1]:port\" ...]`. List several: the client fails over only among these,
          unless it has `:discover?`. Names are resolved on every attempt"}
   {:key :discover?, :in #{:client}, :type :flag, :default false, :engine :discover
    :doc "Also fail over to the cluster's [current servers](clients.md#server-discovery)"}
   {:key :rejoin?, :in #{:client}, :type :flag, :default false, :engine :rejoin
    :doc "Continue with a [restored or recovered](clients.md#rejoining-a-restored-cluster) cluster instead of failing"}
   {:key :token, :in #{:client}, :type :any, :engine true ; Checked separately, so that it is never printed.
    :doc "A [token](security.md#tokens), or a [function](clients.md#rotating-tokens) that returns the current one.
          Ordinary keys need the [grants](security.md#grants) `--read-edn` and `--write-edn`. A cluster without tokens
          accepts only loopback clients"}
   {:key :token-file, :in #{:client}, :valid ["the path of a file" path?]
    :doc "In place of `:token`, a file that is [read again](clients.md#rotating-tokens) for each connection"}
   {:key :tls, :in #{:client}, :valid ["{:ca file}, since a client has no certificate of its own" (files :ca)]
    :doc "`{:ca file}`, required if the servers use TLS. A client has no certificate"}
   {:key :connect-timeout-ms, :in #{:client}, :type :ms, :default 10000
    :doc "How long `connect` blocks. Raise it to wait for a cluster that is still starting"}
   {:key :this-server, :in #{:client}, :valid this-server, :default-text "`client-` and a random suffix"
    :doc "The name shown for lock holders and in `d/members`"}
   {:key :group, :in #{:client}, :valid ["a string or a keyword" server-name?]
    :doc "A [group](groups.md) to connect to"}
   {:key :session-ms, :in #{:client}, :type :ms, :range [1000 abi/client-session-ms-max], :default abi/session-ms
    :engine true
    :doc "The [session timeout](locks.md#session-timeout). A much shorter one may expire during a failover"}
   {:key :default-command-timeout, :in #{:client}, :type :ms, :default 10000
    :doc "Timeout for calls without `:timeout-ms`. Longer than a member's, because it includes any failover"}
   {:key :throw-when-failed?, :in #{:client}, :type :flag, :default true
    :doc "Shared data [throws](clients.md#stale-data) once the client has failed. If false, it keeps its last value"}
   {:key :machine, :in #{:client}, :type [:kv]}])

(def ^:private http-limits
  [{:key :connections-max, :in #{:http}, :variable "HTTP_CONNECTIONS", :type :count, :range [8 100000], :default 1024
    :doc "Open connections. At the limit, the longest idle ones are closed. At twice the limit, new connections are
          rejected. Long polls do not count; beyond twice the limit, they get 503"}
   {:key :header-bytes-max, :in #{:http}, :variable "HTTP_HEADER_BYTES", :type :bytes, :range [1024 1048576]
    :default 16384
    :doc "Size of the request line and headers. This also limits a key (414, 431)"}
   {:key :body-bytes-max, :in #{:http}, :variable "HTTP_BODY_BYTES", :type :bytes, :range [1 abi/entry-bytes-max]
    :default abi/entry-bytes-max
    :doc "Size of a request body. A larger one gets 413"}
   {:key :idle-ms, :in #{:http}, :variable "HTTP_IDLE_MS", :type :ms, :range [100 3600000], :default 30000
    :doc "Idle timeout while the server waits for a request or its body. It does not apply to long polls or responses"}
   {:key :header-ms, :in #{:http}, :variable "HTTP_HEADER_MS", :type :ms, :range [100 600000], :default 10000
    :doc "Time to send the headers, including any TLS handshake"}
   {:key :body-ms, :in #{:http}, :variable "HTTP_BODY_MS", :type :ms, :range [100 600000], :default 30000
    :doc "Time to send the body. A slower client gets 408"}
   {:key :send-ms, :in #{:http}, :variable "HTTP_SEND_MS", :type :ms, :range [100 600000], :default 60000
    :doc "Time to receive each 8 MiB of the response"}])

(def all
  "All rows in the order of the manual, each with the title of its `:section`."
  (vec (for [[title rows] [["Servers and addresses" servers] ["Encryption and access" security]
                           ["The state machine" state-machine] ["Partitions" partitions] ["Timeouts" timeouts]
                           ["Log and snapshots" storage] ["Callbacks and logging" callbacks]
                           ["fluree/raft compatibility" fluree] ["Clients" clients] ["HTTP limits" http-limits]]
             row          rows]
         (assoc row :section title))))

(defn rows
  "The rows that apply in any of `places`."
  [& places]
  (filterv #(some (:in %) places) all))

(defn defaults
  "The defaults of `rows`, by key."
  [rows]
  (into {} (keep #(when (contains? % :default) [(:key %) (:default %)])) rows))
