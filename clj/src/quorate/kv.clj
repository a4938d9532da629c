(ns quorate.kv
  "A replicated key-value store: a write is acknowledged once it is on the disks of a majority, and every node has the
  same data.

  - A **store** is the value of `open`: this server's node with the engine's built-in state machine; or of `connect`, a
    client. The functions of `quorate.raft` that query a node or change its cluster accept a store, too.
  - **Keys** are strings, keywords, numbers, any other EDN scalar, java.time values, URIs, byte arrays, and vectors of
    these. Equal keys are the same key: `1` and `1N`, `1.0M` and `1.00M`, `[1 2]` and `'(1 2)`. They sort by type, then
    by value, vectors by element.
  - **Values** are byte arrays or any EDN value, including java.time values, URIs, records and the types that `:readers`
    and `:writers` of the configuration add. A record is read back as a record if its class exists here, otherwise as a
    `tagged-literal`.
  - A **revision** is the index of the entry that made a change: it grows, has gaps, and is the same on every node. Each
    key has the revision of its creation and of its last change.
  - **Consistency** of reads, `:consistency` in the options: `:linearizable` (default; sees every write that was
    acknowledged before, on any node; costs a message to the leader), `:lease` (asks only the leader; relies on clocks
    that do not drift apart by more than the lease's margin), `:local` (the data that this node has applied, which may
    be stale).
  - **Partitions**: after [[split!]], or with `:replicas` or `:split-at` in the configuration, each range of keys has
    its own log and its own revisions, on some of the servers. Transactions may span partitions. See
    `docs/partitions.md`.

  Functions that need the cluster exist in two forms: `put!` returns a CompletableFuture at once (`@`, `deref` with a
  timeout and `.thenApply` work; `@` throws the failure itself); `put!!`, with one more `!`, waits and returns the value
  or throws. `get` and `get!!` and the others work in the same way.

  The last argument is a map of options; all functions take `:timeout-ms` (default: the node's
  :default-command-timeout). An unknown option is refused with `:raft/invalid`; a nil value counts as absent, except
  for `:if-revision`, `:while` and bounds. Java programs may pass their own maps and lists, with strings in place of
  keywords.

  Failures are ex-infos with `:error`, see `quorate.raft`: `:raft/command-timeout` (a write may still take effect),
  `:raft/unavailable` (no quorum: nothing was done), `:raft/shutdown`, `:raft/overloaded`. A call that is refused throws
  at once: `:raft/unreadable` (a key or value that EDN cannot represent), `:raft/too-large`, `:raft/invalid`. Reading a
  value that `:readers` reject fails with `:raft/undecodable`, its `:key` and its `:tag`.

  The `raw-` functions are for servers that store bytes for their clients: keys and values are plain byte arrays. Raw
  and typed keys never collide, because the first byte of each stored key says which kind it is."
  (:refer-clojure :exclude [get])
  (:require [quorate.impl.client]
            [quorate.impl.codec.dead-letter]
            [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.kv-op :as kv-op]
            [quorate.impl.codec.kv-read :as read]
            [quorate.impl.codec.split-keys :as split-keys]
            [quorate.impl.codec.write-options :as write-options]
            [quorate.impl.config :as config]
            [quorate.impl.config.client-port]
            [quorate.impl.config.from-java :as from-java]
            [quorate.impl.config.layout]
            [quorate.impl.config.options :as options]
            [quorate.impl.futures :as futures]
            [quorate.impl.kv.calls :refer [coder-of deadline runtime until]]
            [quorate.impl.kv.compaction :as compaction]
            [quorate.impl.kv.cursors :as kv-cursors]
            [quorate.impl.kv.entries :as kv-entries]
            [quorate.impl.kv.raw :as kv-raw]
            [quorate.impl.kv.reads :as reads]
            [quorate.impl.kv.scans :as kv-scans]
            [quorate.impl.kv.splits :as splits]
            [quorate.impl.kv.user-watches :as user-watches]
            [quorate.impl.kv.writes :as writes]
            [quorate.impl.node :as node]
            [quorate.impl.node.client-audit]
            [quorate.impl.node.members :as members]
            [quorate.impl.node.partitions :as partitions]
            [quorate.impl.printing :as printing]
            [quorate.impl.reloadable :refer [defrecord-once]]
            [quorate.impl.threads.in-transaction :as in-transaction]
            [quorate.raft :as raft])
  (:import (java.util Map)))

(set! *warn-on-reflection* true)

;; The namespaces without an alias are those that `quorate.raft` defers. With them loaded, no thread that uses a store
;; waits for the require lock, whose holder may be waiting for that thread.

(defrecord-once Store [node own?]
  java.io.Closeable
  (close [_] (when own? (raft/close node))))

(def absent
  "The expected value for `cas!` if the key must not exist."
  ::absent)

;; ------------------------------------------------------------------------------------------------- open, close

(defn attach
  "A store on `node`, which was started by `quorate.raft/start` with `:machine :kv`. `close` does not close that node.
  Throws ex-info `:raft/invalid` for a node with another state machine."
  [node]
  (let [rt (:quorate.raft/runtime node)]
    (when-not (= :kv (get-in rt [:config :machine]))
      (throw (errors/error :raft/invalid "A store needs a node that was started with :machine :kv.")))
    (assoc (->Store node false)
           :quorate.raft/runtime rt
           ::coder (kv-op/typed-with (:types rt)))))

(defn open
  "Starts this server's node and returns the store. `config` is that of `quorate.raft/start`, without a state machine.
  Throws like `quorate.raft/start`."
  ^java.io.Closeable [config]
  (assoc (attach (raft/start (assoc (config/from-java config) :machine :kv)))
         :own? true))

(defn connect
  "Connects to a cluster as a client, which needs no disk, port or vote, and returns a store like that of [[open]].
  Blocks until it is connected; from then on it reconnects by itself. Each write is applied once, even across a
  failover.

      :servers              the client ports of one or more servers, [\"host:port\" ...] (required)
      :discover?            true: also fail over to the servers that the cluster has now
      :token                required if the cluster has tokens. A function is called for each connection
      :token-file           a file with the token, which is read for each connection
      :rejoin?              true: continue with a restored or recovered cluster
      :tls                  {:ca file}: use TLS, and trust the CA in this PEM file
      :insecure             true allows plaintext beyond loopback
      :connect-timeout-ms   10000; raise it to wait for a cluster that is still starting
      :this-server          the name in `d/members` and of lock holders (\"client-\" and a random suffix)
      :group                a group of `quorate.raft/start-group`
      :throw-when-failed?   true; with false, the atoms, maps and sets of `quorate.data` keep returning their last
                            values once the client has failed (see below)

  `(doc quorate.raft.configuration)` lists all keys.

  Throws ex-info `:raft/config`, `:raft/denied` (token), `:raft/refused` (wrong port, certificate or state machine) or
  `:raft/unavailable` (timeout). If a fixed token is revoked later, or the cluster is replaced without `:rejoin?`, the
  client closes itself: `:error-fn` gets `:where :client-failed`, and further calls throw that error with
  `:closed? true`."
  ^java.io.Closeable [config]
  (assoc (attach (raft/connect (cond-> config (instance? Map config) (-> config/from-java (assoc :machine :kv)))))
         :own? true))

(defn raw
  "A view of the raw keys of `store`, which HTTP and the CLI use by default, for the functions of this namespace. Keys
  are strings (byte arrays if they are not UTF-8), and values are byte arrays. `:while` takes grants of `store`; `add!`,
  `:append`, shared data, locks and queues refuse the view. Closing it closes `store`.

  Keys that begin with `_` belong to the server, and include its tokens. Clients cannot access them."
  ^java.io.Closeable [store]
  (runtime store)
  (assoc store ::coder kv-raw/coder, ::raw? true))

(defn close
  "Closes the store, and its node unless it was attached. Returns the result of `quorate.raft/close`, or `:closed`."
  [store]
  (if (:own? store)
    (raft/close (:node store))
    :closed))

;; ----------------------------------------------------------------------------------------------------- options

;; Writes accept :consistency without effect, so that programs can use one map of options for all calls.
(def ^:private txn-options #{:timeout-ms :consistency :while})
(def ^:private delete-options (into txn-options write-options/condition-keys))
(def ^:private put-options (into delete-options write-options/expiry-keys))
(def ^:private cas-options (into txn-options write-options/expiry-keys))
(def ^:private read-options #{:timeout-ms :consistency})
(def ^:private scan-options #{:timeout-ms :consistency :limit :after :keys-only? :cursor?})
(def ^:private range-options #{:timeout-ms :while :from :to})
(def ^:private entries-options #{:timeout-ms :consistency :from :to :reverse?})
(def ^:private watch-options #{:prefix? :from-revision :cursor})
(def ^:private cursor-options #{:prefix? :timeout-ms})

(def ^:private deleted-keys "a deleted key has no expiry")
(def ^:private per-write "pass it to each write, as in [:put k v {:ttl-ms n}]")

(defn- check-without-expiry!
  "[[options/check!]] for a write that takes no expiry options, for this `reason`."
  [function known reason opts]
  (when-let [k (and (instance? Map opts) (some write-options/expiry-keys (keys (from-java/clojure-map opts))))]
    (throw (errors/error :raft/invalid (str (name function) " has no option " k ": " reason ".") {:key k})))
  (options/check! function known opts))

;; ------------------------------------------------------------------------------------------------------ writes

(defn put!
  "Sets `key` to `value`. Returns a CompletableFuture of `{:succeeded? true :revision n :existed? bool}`; `:existed?` is
  true if the key existed before.

  `opts`: `:if-revision n` (only if the last change was at n; with nil, only if the key does not exist),
  `:if-absent? true`, `:if-exists? true`. If the condition does not hold, nothing is written:
  `{:succeeded? false :revision n :current {:value :create-revision :mod-revision}}`, with `:current` nil if the key
  does not exist.

  A put replaces the key's expiry, and by default makes the key permanent. Pass at most one of:

      :ttl-ms n            expires n ms after this write; time without a leader does not count
      :expires-at t        expires at this Instant, Date, ZonedDateTime or OffsetDateTime, by the leader's wall clock
      :while-alive? true   an ephemeral key, deleted when this process closes the store or restarts, or its session
                           times out. The last case is reported to the log and to `:error-fn`, with `:where
                           :ephemeral-keys-lost` and the `:keys`

  With `:keep-ttl? true` an existing key keeps its expiry, and these three apply only to a new key. A key never expires
  early, and usually within 50 ms, with an ordinary :delete event. See [[ttl]]. These options fail with
  `:raft/unavailable` until all members support them.

  `:while grant` fences this or any other write with the fencing token of a `quorate.locks` grant: it fails with
  `:locks/lost` unless the lock is still held. A Lock that the thread holds does the same; see `quorate.locks/lock`."
  ([store key value] (put! store key value nil))
  ([store key value opts]
   (let [opts (options/check! `put! put-options opts)]
     (writes/write-one! store (coder-of store) :put key [:put key value (write-options/expiry opts)] opts))))

(defn delete!
  "Removes `key`. Returns a CompletableFuture of `{:succeeded? true :revision n :existed? bool}`. `opts`: the conditions
  of [[put!]], and `:while`."
  ([store key] (delete! store key nil))
  ([store key opts]
   (writes/write-one! store (coder-of store) :delete key [:delete key]
                      (check-without-expiry! `delete! delete-options deleted-keys opts))))

(defn add!
  "Adds the whole number `n` to the number of `key`; a key that does not exist counts as 0. Returns a CompletableFuture
  of `{:succeeded? true :revision n :value number}` with the new number. Never conflicts with other writes. `opts` as
  for [[put!]], but the key keeps its expiry unless they give another, or have `:keep-ttl? false`.
  `{:ttl-ms 60000, :keep-ttl? true}` counts within a fixed window of one minute.

  Fails with ex-info `:data/no-number` if the value is no whole number of 64 bits, or the sum is none; then nothing is
  changed."
  ([store key n] (add! store key n nil))
  ([store key n opts]
   (let [opts (options/check! `add! put-options opts)]
     (writes/write-one! store (coder-of store) :add key [:add key n (write-options/kept-expiry opts)] opts))))

(defn txn!
  "Runs an atomic transaction. `txn` is a map of vectors:

      :if    guards: [:exists k] [:absent k] [:value k v] [:mod-revision k n] [:create-revision k n]
             [:unchanged prefix n] [:at-most prefix :count n] [:at-most prefix :bytes n]
      :then  writes if all guards hold: [:put k v] [:delete k] [:add k n] [:get k] [:declare prefix]
             [:undeclare prefix]; [:put k v opts] and [:add k n opts] take the expiry options of [[put!]] and [[add!]];
             [:append prefix v] writes a new key, the elements of the
             vector `prefix` and then those of its revision and place in the transaction, so after all that were
             appended before
      :else  writes if a guard fails; not with `:while` in `opts`

  Returns a CompletableFuture of `{:succeeded? bool :revision n :results [{:existed? bool} ...]}`, with one result for
  each executed write; that of an :add is `{:value number}`, see [[add!]], that of a :get the entry as it is then, or
  nil. If a guard failed, the map also has `:failed-guard`, its position, and `:current`, the key's current entry.

  `:value` compares encoded bytes, so equal maps and sets may differ in their order. For those use the revision, or
  [[cas!]], which compares values.

  `:unchanged` holds if no key that begins with `prefix`, see [[scan]], was written or removed after revision n. For
  that the prefix must be declared, once: from then on the store counts its keys and notes their last change. If the
  guard fails, `:current` has the revisions of the declaration and of the last change; it is nil for a prefix that is
  not declared. `:declare` reads all keys of the prefix while other writes wait, so declare before there are millions.
  `:at-most` also needs a declared prefix, and tests its size before the writes. There can be 4,096 declarations at a
  time, including queues and logs; see [[declared]]."
  ([store txn] (txn! store txn nil))
  ([store txn opts]
   (writes/transact! store (coder-of store) :txn (writes/clojure-txn txn)
                     (check-without-expiry! `txn! txn-options per-write opts))))

(defn cas!
  "Sets `key` to `new` if its value equals `expected` (`=`; byte arrays by content), or, with [[absent]], if the key
  does not exist. Returns a CompletableFuture of `{:succeeded? true :revision n}`, or `{:succeeded? false :revision n
  :current {:value :create-revision :mod-revision}}`, with `:current` nil if the key does not exist. To compare
  revisions, use [[put!]] with `:if-revision`. `opts`: the expiry options of [[put!]], and `:while`. Without them, the
  key keeps its expiry."
  ([store key expected new] (cas! store key expected new nil))
  ([store key expected new opts]
   (writes/cas! store key expected new (options/check! `cas! cas-options opts))))

(defn delete-range!
  "Removes all keys that begin with `prefix`, see [[scan]]. Returns a CompletableFuture of
  `{:succeeded? true :revision n :count n}`. More than 4,096 keys, or those of several partitions, are removed in
  several steps, which others may see; if a later one fails, the earlier ones have taken effect.

  The keys of locks, queues and logs, and raw keys that begin with `_`, are removed only if `prefix` names them.

  `opts`: `:from k` (only from this key on), `:to k` (only keys before it), `:timeout-ms` (for all steps),
  `:while grant`. A bound is a whole key that begins with `prefix`. Anything else is `:raft/invalid`, and deletes
  nothing; so is a bound with another type than a key that it would delete, such as an Instant for Dates. To check that,
  a call with bounds blocks for linearizable reads, which its token must allow."
  ([store prefix] (delete-range! store prefix nil))
  ([store prefix opts]
   (writes/delete-range! store prefix (check-without-expiry! `delete-range! range-options deleted-keys opts))))

;; ------------------------------------------------------------------------------------------------------- reads

(defn get
  "Reads `key`. Returns a CompletableFuture of `{:value v :revision n :create-revision n :mod-revision n}`, or of nil if
  the key does not exist. `:revision` is the store's revision at the time of the read. `opts`:
  `:consistency :timeout-ms`."
  ([store key] (get store key nil))
  ([store key opts] (reads/get-with store (coder-of store) key (options/check! `get read-options opts))))

(defn ttl
  "Returns a CompletableFuture of the expiry of `key`: `{:ttl-ms remaining}`, `{:expires-at Instant}`, `{:ephemeral?
  true}`, `{}` if it is permanent, or nil if it does not exist. `opts`: `:consistency :timeout-ms`."
  ([store key] (ttl store key nil))
  ([store key opts] (reads/ttl-with store (coder-of store) key (options/check! `ttl read-options opts))))

(defn declared
  "Returns a CompletableFuture of the declared prefixes (see [[txn!]]) in order, including those of queues, logs and
  shared maps: `[{:prefix p :count keys :bytes n} ...]`. Raw prefixes have `:raw? true`. `opts`:
  `:consistency :timeout-ms`."
  ([store] (declared store nil))
  ([store opts]
   (reads/declared store (options/check! `declared read-options opts))))

(defn update!
  "Sets `key` to `(f value)`, where `value` is the present one, nil if the key does not exist. If another write comes in
  between, `f` is called again with the new value; so it must have no effects. No attempt begins after `:timeout-ms`.
  Returns a CompletableFuture of `{:succeeded? true :revision n :value v}` with the new value.

  `opts`, the last argument as everywhere, so `f` takes the value only: the expiry options of [[put!]] (without them,
  the key keeps its expiry), `:while`, `:timeout-ms`, and `:consistency` of the first read (a stale one costs another
  attempt). Fails with what `f` throws, and with `:data/contended` if others were always faster; then nothing is
  written. `f` runs on the callbacks thread of the node."
  ([store key f] (update! store key f nil))
  ([store key f opts]
   (in-transaction/check-outside "kv/update!")
   (writes/update! store key f (options/check! `update! cas-options opts))))

(defn- scan-with [store coder prefix opts]
  (if (:cursor? opts)
    (let [rt          (runtime store)
          deadline-ns (deadline store opts)]
      (futures/then (kv-cursors/present! rt (kv-cursors/selection coder prefix true) (node/timeout-of rt opts))
                    (fn [cursor]
                      (futures/then (reads/scan-with store coder prefix (until deadline-ns opts))
                                    #(assoc % :cursor cursor)))))
    (reads/scan-with store coder prefix opts)))

(defn scan
  "Returns a CompletableFuture of the keys that begin with `prefix`, in order: for a string, strings that begin with it;
  for a vector, vectors that begin with its elements; for nil, all keys.

      {:revision n, :entries [{:key k :value v :create-revision n :mod-revision n} ...], :more? bool, :next k}

  `opts`: `:limit` (1000; a result may be shorter and still have `:more?`), `:after k` (only keys after k; pass the
  `:next` of the previous result), `:keys-only? true` (without `:value`), `:consistency`, `:timeout-ms`. Each result is
  a consistent snapshot; two results may come from different revisions.

  With `:cursor? true` the result has a [[cursor]] from just before the read. Ask for it with the first page: a
  [[watch!]] from there gets every change that the pages may lack."
  ([store prefix] (scan store prefix nil))
  ([store prefix opts] (scan-with store (coder-of store) prefix (options/check! `scan scan-options opts))))

(defn entries
  "The entries of all keys that begin with `prefix`, see [[scan]], in order, as maps
  `{:key k :value v :create-revision n :mod-revision n}`. Reads part by part, so there may be more than fit into memory,
  but all from one state, whatever is written meanwhile. With partitions, that is one state of each.

  The result works with `reduce`, `into`, `transduce`, `run!`, `seq`, and in Java as an Iterable. It reads nothing
  before, and each use reads the state of its own beginning. A `reduce` always cleans up. An unfinished `seq` or
  iterator ends when it is garbage collected, or evicted because the node has more than 32 of them. To end it at once,
  `close` the result:

      (with-open [users (entries store [:user])]
        (first (filter admin? (seq users))))

  `opts`: `:from k` (only from this key on), `:to k` (only keys before it), `:reverse? true` (the last key first),
  `:consistency`, `:timeout-ms` (for each part). Throws like `@` of a [[scan]], ex-info `:raft/compacted` if the scan
  was ended, and `:raft/overloaded` if 256 scans are unfinished or more than 256 MiB were overwritten since the
  beginning."
  (^java.io.Closeable [store prefix] (entries store prefix nil))
  (^java.io.Closeable [store prefix opts]
   (let [opts  (options/check! `entries entries-options opts)
         coder (coder-of store)
         begin (read/walk-request (node/consistency-of opts) (kv-op/key-range coder prefix opts) (:reverse? opts))]
     (kv-entries/entries (runtime store) coder prefix begin (node/timeout-of (runtime store) opts)))))

(defn scans
  "This node's unfinished traversals of [[entries]], oldest first:
  `[{:scan number :prefix p :read entries :idle-ms n} ...]`."
  [store]
  (kv-scans/listed (runtime store)))

(defn end-scan!
  "Ends the scan with this number, see [[scans]]. Returns true, or false if there is none. Its consumer gets
  `:raft/compacted` after the entries that were already fetched."
  [store scan]
  (kv-scans/end! (runtime store) scan :closed))

(defn count-keys
  "Returns a CompletableFuture of the number of keys that begin with `prefix`, see [[scan]]. `opts`:
  `:consistency :timeout-ms`."
  ([store prefix] (count-keys store prefix nil))
  ([store prefix opts]
   (reads/count-keys store prefix (options/check! `count-keys read-options opts))))

;; ------------------------------------------------------------------------------------------- the same, and wait

(defn put!!
  "[[put!]], and waits: returns its map, or throws."
  ([store key value] @(put! store key value))
  ([store key value opts] @(put! store key value opts)))

(defn delete!!
  "[[delete!]], and waits: returns its map, or throws."
  ([store key] @(delete! store key))
  ([store key opts] @(delete! store key opts)))

(defn add!!
  "[[add!]], and waits: returns its map, or throws."
  ([store key n] @(add! store key n))
  ([store key n opts] @(add! store key n opts)))

(defn delete-range!!
  "[[delete-range!]], and waits: returns its map, or throws."
  ([store prefix] @(delete-range! store prefix))
  ([store prefix opts] @(delete-range! store prefix opts)))

(defn update!!
  "[[update!]], and waits: returns its map, or throws."
  ([store key f] @(update! store key f))
  ([store key f opts] @(update! store key f opts)))

(defn txn!!
  "[[txn!]], and waits: returns its map, or throws."
  ([store txn] @(txn! store txn))
  ([store txn opts] @(txn! store txn opts)))

(defn cas!!
  "[[cas!]], and waits: returns its map, or throws."
  ([store key expected new] @(cas! store key expected new))
  ([store key expected new opts] @(cas! store key expected new opts)))

(defn get!!
  "[[get]], and waits: returns its map or nil, or throws. With `:consistency :local` and no `:timeout-ms`, a server
  reads its replica on the calling thread, which is much faster; the disk access then has no timeout."
  ([store key] @(get store key))
  ([store key opts] (reads/await-get store (coder-of store) key (options/check! `get read-options opts))))

(defn ttl!!
  "[[ttl]], and waits: returns its map or nil, or throws."
  ([store key] @(ttl store key))
  ([store key opts] @(ttl store key opts)))

(defn declared!!
  "[[declared]], and waits: returns its vector, or throws."
  ([store] @(declared store))
  ([store opts] @(declared store opts)))

(defn scan!!
  "[[scan]], and waits: returns its map, or throws."
  ([store prefix] @(scan store prefix))
  ([store prefix opts] @(scan store prefix opts)))

(defn count-keys!!
  "[[count-keys]], and waits: returns the number, or throws."
  ([store prefix] @(count-keys store prefix))
  ([store prefix opts] @(count-keys store prefix opts)))

;; ----------------------------------------------------------------------------------------------------- watches

(defn cursor
  "Returns a CompletableFuture of a cursor for [[watch!]]: the position of `key` after every write that was acknowledged
  before the call. It is a short, URL-safe string that contains no keys, and is valid on every server and client of the
  cluster, also after splits. `opts`: `:prefix? true` (`key` is a prefix, as for [[scan]]), `:timeout-ms`."
  ([store key] (cursor store key nil))
  ([store key opts]
   (let [opts (options/check! `cursor cursor-options opts), rt (runtime store)]
     (kv-cursors/present! rt (kv-cursors/selection (coder-of store) key (:prefix? opts)) (node/timeout-of rt opts)))))

(defn cursor!!
  "[[cursor]], and waits: returns the cursor, or throws."
  ([store key] @(cursor store key))
  ([store key opts] @(cursor store key opts)))

(defn watch!
  "Calls `f` with each change of `key`, in order, on the node's watches thread. Returns the watch's number, for
  [[unwatch!]]. `f` gets maps:

      {:type :put, :key k, :value v, :revision n, :create-revision n}
      {:type :delete, :key k, :revision n}
      {:type :compacted, :oldest n}   changes before n are lost (too old, or `f` was too slow): read the keys again
      {:type :progress, :revision n}  every change up to n has been delivered
      {:type :cursor, :cursor c}      only with `:cursor`: a watch from c gets exactly the changes after this event

  `opts`: `:prefix? true` (`key` is a prefix, as for [[scan]]), `:from-revision n` (changes from n on, including past
  ones; 0, the default: from now on), `:cursor c` (changes after a [[cursor]] of the same key or prefix). Exceptions of
  `f` go to the log and to `:error-fn`. Throws ex-info `:raft/invalid`, `:raft/overloaded` (too many watches),
  `:raft/shutdown`.

  A watch with `:cursor` can be resumed, also across partitions. It gets a `:cursor` event after each batch of whole
  transactions, and every second while only other keys change. If the cursor is too old, or from another or a restored
  cluster, `f` gets `:compacted` with `:oldest` 0, and the watch continues from the present. If this process is behind
  the cursor, the call blocks for a linearizable read, and throws if that fails.

  Without either option, `f` gets every write that begins after this call returns, and none that was acknowledged, to
  any process, before the call. That costs one linearizable read, for which the call blocks. It needs no quorum, though:
  without a leader, or after two seconds without an answer, the watch starts from the last revision that this process
  knows, and may get earlier writes.

  If this server is cut off or removed, the log and `:error-fn` get one report per outage, with `:where :watch-outage`,
  the numbers of the `:watches`, and an `:error` of `:raft/unavailable`. The watch stays, and resumes where it stopped.

  The changes of a prefix over several partitions are in order within each. Then `:oldest` is 0, and `:from-revision`
  throws `:raft/cross-partition` unless it precedes the split: use `:cursor`."
  [store key opts f]
  (user-watches/watch! store key (options/check! `watch! watch-options opts) f))

(defn watches
  "The watches that [[watch!]] has started on this node, oldest first: `[{:watch number :key k :prefix? bool} ...]`."
  [store]
  (user-watches/listed (runtime store)))

(defn unwatch!
  "Ends the watch with the number returned by [[watch!]]. Returns true, or false if there is none. A running call of its
  function is not interrupted; changes that wait for it are dropped."
  [store watch]
  (user-watches/unwatch! (runtime store) watch))

;; -------------------------------------------------------------------------------------------------- partitions

(defn partitions
  "The partitions of `store` in the order of their keys, as this node last heard of them; empty for a store without any.
  Each is a map:

      :partition          its number, from 1 in order of creation
      :from :to           it has the keys from `:from` on and before `:to`; nil at either end. A raw split key is a
                          string if it is UTF-8
      :servers :leader    the servers that have it, and the one that leads it, or nil
      :joining :leaving   servers, while it moves
      :pinned?            true after a [[move!]] to certain servers
      :revision :keys     its revision and the number of its keys
      :bytes              the approximate size of its keys and values
      :problems           [{:server :problem} ...]"
  [store]
  (when (partitions/partitioned? (runtime store))
    (node/member (runtime store) "list partitions"))
  (:partitions (node/status (runtime store)) []))

(defn move!
  "Moves the partition with the number `partition` to `servers`, a vector of names of which the first is to lead, and
  keeps it there. With nil for `servers` the cluster places it again. Reads and writes go on meanwhile. Returns a
  CompletableFuture of true.

  `opts`: `:timeout-ms` (ten minutes); after `:raft/command-timeout` the move goes on, see [[partitions]]."
  ([store partition servers] (move! store partition servers nil))
  ([store partition servers opts]
   (members/move! (node/member (runtime store) "move partitions") partition servers
                  (:timeout-ms (options/check! `move! #{:timeout-ms} opts) members/moving-ms))))

(defn move!!
  "[[move!]], and waits: returns true, or throws."
  ([store partition servers] @(move! store partition servers))
  ([store partition servers opts] @(move! store partition servers opts)))

(def ^:private split-options #{:force? :replicas :timeout-ms})

(defn- split-key [raw? key]
  (cond
    (nil? key) (throw (errors/error :raft/invalid
                                    "A split key cannot be nil; pass the first key of the new partition."))
    raw?       (split-keys/hex (kv-op/key-bytes kv-raw/coder key))
    :else      (split-keys/typed key)))

(defn split!
  "Moves the keys from `key` up to the next split key into a new partition, while reads and writes continue. A string or
  vector sorts before all keys that it is a prefix of, so `[:users]` starts a partition at the map `:users`. Returns a
  CompletableFuture of true. Idempotent; concurrent splits run one after another. `opts`:

      :force? true    confirms a split that changes the store's behaviour, as the first one does; see [[check-split]]
      :replicas n     the replication factor, for the first split of an unpartitioned store (3)
      :timeout-ms n   ten minutes by default; after `:raft/command-timeout` the split continues, see [[split-progress]]

  Fails with `:raft/invalid` on a client, or if the store cannot be split at `key`, for example inside an open map. If
  only the confirmation is missing, the error has `:needs-force? true` and the `:differences`. Fails with
  `:raft/unavailable` if the split could not start or was cancelled."
  ([store key] (split! store key nil))
  ([store key opts]
   (splits/split! (runtime store) (split-key (::raw? store) key) (options/check! `split! split-options opts))))

(defn split!!
  "[[split!]], and waits: returns true, or throws."
  ([store key] @(split! store key))
  ([store key opts] @(split! store key opts)))

(defn raw-split!
  "[[split!]] at a raw key, a byte array or a string."
  ([store key] (raw-split! store key nil))
  ([store key opts]
   (splits/split! (runtime store) (split-key true key) (options/check! `raw-split! split-options opts))))

(defn check-split
  "A dry run of [[split!]]. Returns a CompletableFuture of `{:differences [sentence ...]}`, the changes in behaviour
  that `:force?` would have to confirm. Fails with `:raft/invalid` if even a forced split would be refused."
  ([store key] (check-split store key nil))
  ([store key opts]
   (splits/check! (runtime store) (split-key (::raw? store) key) (options/check! `check-split split-options opts))))

(defn check-split!!
  "[[check-split]], and waits: returns its map, or throws."
  ([store key] @(check-split store key))
  ([store key opts] @(check-split store key opts)))

(defn cancel-split!
  "Cancels the running split. Returns a CompletableFuture of true, or of false if there is none. Fails with
  `:raft/invalid` once the keys have been copied and the cutover has begun. `opts`: `:timeout-ms`."
  ([store] (cancel-split! store nil))
  ([store opts] (splits/cancel! (runtime store) (options/check! `cancel-split! #{:timeout-ms} opts))))

(defn cancel-split!!
  "[[cancel-split!]], and waits: returns true or false, or throws."
  ([store] @(cancel-split! store))
  ([store opts] @(cancel-split! store opts)))

(defn split-progress
  "The running split as this server last heard of it, or nil. Throws `:raft/invalid` on a client.

      :partition :child            the partition that is being split (0 for an unpartitioned store), and the new one
      :key                         the split key
      :phase                       :starting, :copying, :sealing, :purging or :cancelling
      :copied-bytes :total-bytes   the progress of the copy; the total is an estimate
      :problem                     what is holding the split up, or nil"
  [store]
  (:split (node/status (node/member (runtime store) "follow a split"))))

;; -------------------------------------------------------------------------------------------------- compaction

(defn compact!
  "Gives this server's unused disk space back: takes a snapshot, purges the log behind it and compacts the store, one
  partition at a time. Needs no quorum; reads and writes continue. See `docs/storage.md`.

  Returns a CompletableFuture of `{:bytes-before :bytes-after}`, which fails with `:raft/overloaded` if a compaction is
  already running. `opts`: `:timeout-ms` (one hour); after a timeout the compaction continues."
  ([store] (compact! store nil))
  ([store opts]
   (compaction/compact! (runtime store)
                        (:timeout-ms (options/check! `compact! #{:timeout-ms} opts) compaction/timeout-ms-default))))

(defn compact!!
  "[[compact!]], and waits: returns the sizes, or throws."
  ([store] @(compact! store))
  ([store opts] @(compact! store opts)))

;; --------------------------------------------------------------------------------------------------------- raw

(defn raw-put!
  "[[put!]] for a key and a value that are plain byte arrays."
  ([store key-bytes value-bytes] (raw-put! store key-bytes value-bytes nil))
  ([store key-bytes value-bytes opts]
   (let [opts (options/check! `raw-put! put-options opts)]
     (writes/write-one! store kv-op/raw :put key-bytes [:put key-bytes value-bytes (write-options/expiry opts)] opts))))

(defn raw-delete!
  "[[delete!]] for a key that is a byte array."
  ([store key-bytes] (raw-delete! store key-bytes nil))
  ([store key-bytes opts]
   (writes/write-one! store kv-op/raw :delete key-bytes [:delete key-bytes]
                      (check-without-expiry! `raw-delete! delete-options deleted-keys opts))))

(defn raw-get
  "[[get]] for a key that is a byte array; `:value` is one, too."
  ([store key-bytes] (raw-get store key-bytes nil))
  ([store key-bytes opts] (reads/get-with store kv-op/raw key-bytes (options/check! `raw-get read-options opts))))

(defn raw-ttl
  "[[ttl]] for a key that is a byte array."
  ([store key-bytes] (raw-ttl store key-bytes nil))
  ([store key-bytes opts] (reads/ttl-with store kv-op/raw key-bytes (options/check! `raw-ttl read-options opts))))

(defn raw-txn!
  "[[txn!]] where all keys and values are byte arrays. `:value` guards compare the bytes."
  ([store txn] (raw-txn! store txn nil))
  ([store txn opts]
   (writes/transact! store kv-op/raw :txn txn (check-without-expiry! `raw-txn! txn-options per-write opts))))

(defn raw-scan
  "[[scan]] for a prefix that is a byte array, or nil; keys and values are byte arrays."
  ([store prefix-bytes] (raw-scan store prefix-bytes nil))
  ([store prefix-bytes opts]
   (scan-with store kv-op/raw prefix-bytes (options/check! `raw-scan scan-options opts))))

;; ----------------------------------------------------------------------------------------------------- printing

(printing/print-as! Store #(str "quorate.kv/Store " (raft/summary %)))

(comment
  (def store (open {:this-server "server1", :servers ["server1"], :log-directory "/tmp/quorate-kv"}))
  @(put! store "user/1" {:name "Ada"})
  (get!! store "user/1")
  (cas!! store "user/1" {:name "Ada"} {:name "Grace"})
  (txn!! store {:if [[:exists "user/1"]], :then [[:put [:count :users] 1] [:delete "tmp"]]})
  (scan!! store "user/")
  (def watch (watch! store "user/" {:prefix? true} println))
  (unwatch! store watch)
  (close store))
