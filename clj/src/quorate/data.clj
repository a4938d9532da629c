(ns quorate.data
  "Distributed atoms, maps, sets and counters that work with the functions of `clojure.core`.

      (require '[quorate.kv :as kv] '[quorate.data :as d])
      (def config (d/atom store :config {:workers 4}))
      (swap! config update :workers inc)   ; returns once the change is durable on a majority
      @config                              ; => {:workers 5}, on every node

  - Each structure is a view of keys in a `quorate.kv` store. An atom is one key, a map has one key per entry, such as
    `[:users 42]`, and a set has one per element.
  - **`@`** reads the local cache. It never blocks and reflects this process's own writes. `(deref ref ms default)` is
    a linearizable read that returns `default` on timeout. [[staleness]] bounds the age of the cache. After a client has
    failed, `@` throws; see `quorate.kv/connect`.
  - **`swap!`**, `reset!`, `compare-and-set!` and the like block until the change commits. They use optimistic
    concurrency: the function is retried if anything it read has changed. In a map, only the entries it accessed can
    conflict.
  - **Watches** run in order, each on its own thread, in every process that added one. `swap!` does not wait for them.
    Changes that are concurrent, or arrive faster than a watch handles them, may be coalesced. Watches follow the cache:
    the first old value is what `@` shows when the watch is added, so the first change may be a write that had already
    been acknowledged to another process. To exclude those, call `(deref ref ms default)` first.
  - **Validators** reject this process's changes, as in Clojure. The entries that they read can conflict too, so a
    rule may span entries. Invalid changes by other processes are reported to `:error-fn`.
  - **`.close`** stops a reference's watches. The cache is freed soon after the last reference is closed; see also
    [[delete!]]. A closed reference still works, but may have to load the structure again.
  - In a **partitioned** store, each map or set must be within one partition; otherwise opening it fails with
    `:raft/cross-partition`. A [[dosync]] may span partitions.

  Options:

      :validator :meta     as for clojure.core/atom
      :timeout-ms n        defaults to the node's :default-command-timeout
      :sorted? true        maps and sets only: sort in the store's key order
      :ttl-ms n            a TTL: each entry expires n ms after its last write
      :while-alive? true   ephemeral keys: each entry is deleted when the process that wrote it ends

  The other expiry options of `quorate.kv/put!` apply to each entry in the same way. Without any, an update keeps the
  expiry of an entry, and `reset!` makes the entries that it changes permanent.

  Options belong to the reference, not to the stored data. To fence writes with a lock, use [[dosync]].

  Failures are ex-infos with `:error`: `:raft/unavailable` (no quorum; nothing was written), `:raft/command-timeout`
  (outcome unknown; pass the `:id` to `quorate.raft/outcome`), `:data/contended` (every attempt conflicted; nothing was
  written), `:data/no-number`, and those of `quorate.kv`. A failed validation throws IllegalStateException."
  (:refer-clojure :exclude [atom await dosync map send set])
  (:require [quorate.impl.codec.errors :as errors]
            [quorate.impl.codec.write-options :as write-options]
            [quorate.impl.config :as config]
            [quorate.impl.config.options :as options]
            [quorate.impl.data.cache :as cache]
            [quorate.impl.data.catalog :as catalog]
            [quorate.impl.data.feed :as feed]
            [quorate.impl.data.handle :as handle]
            [quorate.impl.data.laziness :as laziness]
            [quorate.impl.data.presence :as presence]
            [quorate.impl.data.ref :as ref]
            [quorate.impl.data.transaction :as transaction]
            [quorate.impl.node :as node]
            [quorate.impl.node.pumps :as pumps]
            [quorate.impl.threads.in-transaction :as in-transaction]))

(set! *warn-on-reflection* true)
(set! *unchecked-math* :warn-on-boxed)

;; -------------------------------------------------------------------------------------------------------- opening

(def ^:private atom-options (into #{:validator :meta :timeout-ms} write-options/expiry-keys))
(def ^:private map-options (conj atom-options :sorted?))

(defn- expiry
  "The expiry settings in a structure's options; see `quorate.impl.data.view/expiry`."
  [opts]
  (let [expiry (write-options/expiry opts)]
    (write-options/check-expiry expiry)
    (or expiry (when (false? (:keep-ttl? opts)) {:keep-ttl? false}))))

(defn- checked [function known opts]
  (when (and (map? opts) (contains? opts :while))
    (throw (errors/error :raft/invalid
                         "A lock guards a write, not a structure: use (d/dosync [store {:while grant}] ...)."
                         {:key :while})))
  (options/check! function known opts))

(defn- open [store kind k opts]
  (let [rt (node/store-runtime store)]
    (in-transaction/beside-update
     "Opening a structure"
     #(ref/ref-to rt kind k (assoc opts :expiry (expiry opts), :timeout-ms (node/timeout-of rt opts))))))

(defn atom
  "Returns a distributed atom stored under `key`. `init` is written only if the key does not exist; a missing key reads
  as nil. See `quorate.data` for `opts` and errors. Blocks, and throws ex-info `:raft/unavailable` without a quorum.
  To pass `opts` without writing anything, use `quorate.kv/absent` as `init`."
  ([store key]
   (open store :atom key nil))
  ([store key init]
   (atom store key init nil))
  ([store key init opts]
   (open store :atom key (cond-> (checked `atom atom-options opts) (not= :quorate.kv/absent init) (assoc :init init)))))

(defn map
  "Returns the distributed map `name`, which is used like an atom holding a map. Entry k is stored under `[name k]`, or
  `(conj name k)` if `name` is a vector. Any `quorate.kv` key except a byte array can be a map key. `opts` and errors
  are as for [[atom]]."
  ([store name] (map store name nil))
  ([store name opts]
   (open store :map name (checked `map map-options opts))))

(defn set
  "Returns the distributed set `name`, which is used like an atom holding a set. Element x is stored as the key
  `[name x]` with the value true. Otherwise like [[map]]."
  ([store name] (set store name nil))
  ([store name opts]
   (open store :set name (checked `set map-options opts))))

(defn members
  "Presence and service discovery. Registers this process and returns a ref of all live registered processes by server
  name: `{\"a\" {:note note, :since n}}`. `note` is any value, and n is the revision at registration. Entries are
  ephemeral: a process is removed when it closes its last such ref or its store, or when its session expires. A live
  process rejoins by itself. Watch the ref to see processes join and leave."
  ^java.io.Closeable [store note]
  (transaction/check-outside "Opening a structure")
  (presence/join! (node/store-runtime store) note))

;; ----------------------------------------------------------------------------------------------------- inspecting

(defn names
  "Returns a lazy seq of the names under which `store` has data, one level at a time like a directory listing:
  `(:config :order)`, and with the `parent` `:order`, `([:order 1] [:order 2])`. The store does not record kinds, so
  this includes keys written through `quorate.kv`, but not locks, queues or logs. Realizing the seq blocks and may throw
  like `quorate.kv/scan`; it is not a snapshot."
  ([store] (names store []))
  ([store parent]
   (transaction/check-outside "d/names")
   (catalog/names (node/store-runtime store) parent)))

(defn info
  "Describes what is stored under `name` without opening it, or returns nil if there is nothing:

      :atom?       whether the key `name` exists
      :keys        the number of keys below `name`: the entries of a map or set, and those of nested structures
      :declared?   whether it occupies one of the store's declared prefixes; see [[delete!]]

  Blocks, and throws like `quorate.kv/count-keys`."
  [store name]
  (transaction/check-outside "d/info")
  (catalog/info (node/store-runtime store) name))

(defn opened
  "Returns the structures that this server caches: a vector of `{:kind k, :name name, :entries n}`, where k is `:atom`,
  `:map` or `:set`."
  [store]
  (handle/opened (cache/of (node/store-runtime store))))

(defn staleness
  "Returns how many milliseconds ago the cache of `ref`, an atom, map or set, was last known to be current: `@ref`
  reflects every write that was acknowledged, to any process, longer ago than that.

  The first call waits up to half a second for a read barrier; later ones never block. From then on, two barriers a
  second check the structure's partition for as long as the structure is cached. The result stays below
  about a second. It grows while this process cannot reach a quorum, while the structure is being reloaded, and once it
  has left the cache or the store is closed. Throws ex-info `:raft/invalid` for any other reference."
  [ref]
  (when-not (ref/structure? ref)
    (throw (errors/error :raft/invalid
                         (str "Staleness is tracked only for the atoms, maps and sets of quorate.data. "
                              "Code that depends on a lock or a leader should fence its writes with the grant."))))
  (handle/staleness! (first (ref/handle-of ref))))

;; ------------------------------------------------------------------------------------------------------- changing

(defn- structure [x]
  (if (ref/structure? x)
    x
    (throw (errors/error :raft/invalid
                         (str "Expected an atom, map or set of quorate.data, not " (pr-str (class x)) ".")))))

(defn send
  "An asynchronous `swap!`. Returns a CompletableFuture of the new value. Functions run on one of the node's threads,
  in the order they were sent to this ref."
  [ref f & args]
  (ref/send! (structure ref) (bound-fn* (fn [value] (apply f value args)))))

(defn add!
  "Atomically increments the counter in the atom `ref` by the integer `n`; a missing value counts as 0. Increments
  never conflict. Returns a CompletableFuture of the new value, which fails with ex-info `:data/no-number` if the value
  is not an integer or the sum overflows 64 bits. In a transaction, returns nil and does not count as a read."
  [ref n]
  (ref/add! (structure ref) n))

(defn add!!
  "Blocking [[add!]]: returns the new value or throws."
  [ref n]
  (transaction/check-outside "d/add!!")
  @(add! ref n))

(defn delete!
  "Deletes an atom's key, after which it reads as nil, or all entries of a map or set and its declared prefix. Returns
  a CompletableFuture of true. Deletion is atomic for up to 10,000 cached entries whose keys fit in one transaction.
  `ref` stays open."
  [ref]
  (ref/delete! (structure ref)))

(defn delete!!
  "Blocking [[delete!]]: returns true or throws."
  [ref]
  @(delete! ref))

(def ^:private transaction-options {:consistency (:transaction-consistency config/known)})

(defn transact
  "Like [[dosync]], but `body` is a function of no arguments."
  [store opts body]
  (let [rt   (node/store-runtime store)
        opts (options/check! `dosync #{:timeout-ms :while :consistency} transaction-options opts)]
    (io!
      (transaction/transact! (cache/of rt) #(laziness/realized (body))
                             {:consistency (:consistency opts)
                              :grant       (:while opts)
                              :timeout-ms  (node/timeout-of rt opts)}))))

(defmacro dosync
  "Evaluates `body` as a transaction and returns its value. Its changes (`swap!`, `reset!` and so on) commit
  atomically. Reads come from a consistent snapshot of the cache. If that proves stale, the body runs again, even if it
  only reads or throws, so it must be free of other side effects. If `body` throws, nothing is written and the
  exception propagates. What an update or validator saw counts as read, even if `body` catches its exception. A lazy
  sequence that `body` returns is realized within the transaction, also inside a vector, list or map.

  `store` may also be `[store opts]`:

      :timeout-ms n    defaults to the node's :default-command-timeout
      :while grant     fences every outcome (see `quorate.locks`): if the lock has been lost, nothing is written and
                       ex-info :locks/lost is thrown. Implies :linearizable
      :consistency c   for a body that writes nothing or throws; defaults to the store's :transaction-consistency

  A transaction that writes is always strictly serializable. For the others, c is:

      :linearizable          the default. Strictly serializable, or ex-info :raft/unavailable in an outage
      :lease                 the same, but relies on the leader's lease, like a read of `quorate.kv`
      :prefer-linearizable   strictly serializable while this process has a leader. After a second without one, or
                             :timeout-ms without its reply, the answer comes from the cache and may be stale
      :local                 a snapshot of the cache, without network traffic. It may be stale, and across partitions it
                             may have part of another transaction

  A body that reads several partitions needs their quorums, unless it is :local. It may see inconsistent data in an
  attempt that is then discarded. Blocking functions such as [[wait-for]] throw IllegalStateException in a transaction.
  A nested `dosync` joins the outer one, and can make its consistency stricter. It is not rolled back by itself."
  [store & body]
  (let [[store opts] (if (vector? store) store [store nil])]
    `(transact ~store ~opts (fn [] ~@body))))

;; ------------------------------------------------------------------------------------------------------- watching

(defn wait-for
  "Waits until the value of `ref` satisfies `pred`, and returns that value; `default` if it does not within
  `timeout-ms`. `ref` may be any reference with watches, such as `quorate.locks/leader`."
  [ref pred timeout-ms default]
  (transaction/check-outside "d/wait-for")
  (if (ref/structure? ref)
    (let [[h load-ms] (ref/handle-of ref)]
      (feed/wait-for h load-ms pred timeout-ms default))
    (feed/wait-for-ref ref pred timeout-ms default)))

(defn await
  "Blocks until the watches on `ref` have processed every change acknowledged before this call. Intended for tests.
  Returns nil."
  [ref]
  (ref/await! (structure ref)))

(defn changes
  "Returns a change feed of `[old new]` pairs for `ref`, starting from what `@ref` shows now, like a watch. Reducing or
  iterating blocks for the next change until the feed or the store is closed. Not thread-safe. Changes are coalesced for
  a consumer more than 1,024 changes behind, or if memory is short; see `:listener-backlog-bytes`."
  ^java.io.Closeable [ref]
  (apply feed/feed (ref/handle-of (structure ref))))

(defn chan
  "Pipes `feed` into the core.async channel `ch` with backpressure, and returns `ch`. `feed` is a result of [[changes]],
  or an atom, map or set whose changes are wanted. Closing the channel closes the feed, and closing the feed or the
  store closes the channel. So does a failure, which goes to `:error-fn` with `:where :channel`. For queues and logs,
  see `quorate.async`."
  [feed ch]
  (when-not (or (feed/feed? feed) (ref/structure? feed))
    (throw (errors/error :raft/invalid
                         (str "d/chan takes an atom, map or set, or a feed from d/changes, not " (pr-str (class feed))
                              ". For a queue, use quorate.async/jobs, and for a log, quorate.async/entries."))))
  (when-not (pumps/writable? ch)
    (throw (errors/error :raft/invalid (str "d/chan needs a core.async channel, not " (pr-str (class ch)) "."))))
  (feed/pipe! (cond-> feed (ref/structure? feed) changes) ch))
