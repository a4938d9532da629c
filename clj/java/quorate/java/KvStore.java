package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import java.util.stream.Collectors;

/**
 * A replicated key-value store, with the shared values, maps, locks and queues built on it. Thread-safe.
 *
 * <p>Keys are strings and values are byte arrays. Clojure code sees the same keys through {@code quorate.kv}. For its
 * other keys and values use {@link #edn}, and for those of the HTTP API use {@link #raw}.
 */
public final class KvStore implements AutoCloseable {
    private static final IFn OPEN = Clj.function("quorate.kv", "open");
    private static final IFn CLOSE = Clj.function("quorate.kv", "close");
    private static final IFn PUT = Clj.function("quorate.kv", "put!");
    private static final IFn GET = Clj.function("quorate.kv", "get");
    private static final IFn GET_BLOCKING = Clj.function("quorate.kv", "get!!");
    private static final IFn DELETE = Clj.function("quorate.kv", "delete!");
    private static final IFn TXN = Clj.function("quorate.kv", "txn!");
    private static final IFn SCAN = Clj.function("quorate.kv", "scan");
    private static final IFn CURSOR = Clj.function("quorate.kv", "cursor");
    private static final IFn WATCH = Clj.function("quorate.kv", "watch!");
    private static final IFn UNWATCH = Clj.function("quorate.kv", "unwatch!");
    private static final IFn PARTITIONS = Clj.function("quorate.kv", "partitions");
    private static final IFn MOVE = Clj.function("quorate.kv", "move!");
    private static final IFn SPLIT = Clj.function("quorate.kv", "split!");
    private static final IFn CHECK_SPLIT = Clj.function("quorate.kv", "check-split");
    private static final IFn CANCEL_SPLIT = Clj.function("quorate.kv", "cancel-split!");
    private static final IFn SPLIT_PROGRESS = Clj.function("quorate.kv", "split-progress");
    private static final IFn COMPACT = Clj.function("quorate.kv", "compact!");
    private static final IFn RAW = Clj.function("quorate.kv", "raw");
    private static final IFn ADD = Clj.function("quorate.kv", "add!");
    private static final IFn TTL = Clj.function("quorate.kv", "ttl");

    /** Configures a store. */
    public static final class Builder extends ServerOptions<KvStore, Builder> {
        private final List<Object> splitKeys = new ArrayList<>();

        Builder(String name) {
            super(name);
        }

        /**
         * Chooses this server's storage engine. A store that uses the other one is converted when it is opened.
         *
         * @param storage defaults to what the directory has, or sled for a new one
         * @return this object
         */
        public Builder storage(Storage storage) {
            Args.given(storage, "storage");
            return set("storage", Clj.key(storage.name().toLowerCase(Locale.ROOT)));
        }

        /**
         * Sets the replication factor of partitions. It must be the same on all servers, from their first start.
         *
         * @param replicas the number of replicas; defaults to 3 if there are split keys
         * @return this object
         */
        public Builder replicas(int replicas) {
            return set("replicas", Args.atLeast(1, replicas, "replicas"));
        }

        /**
         * Adds initial split keys, up to 63 in total. They must be the same on all servers, and stay the same after
         * {@link KvStore#split}.
         *
         * @param keys the first key of each new partition, in any order; they also apply to values and counters
         * @return this object
         */
        public Builder splitAt(String... keys) {
            return split(keys, "keys", key -> key);
        }

        /**
         * Like {@link #splitAt}, for maps and sets, which sort by name after all keys.
         *
         * @param names the first map or set of each new partition
         * @return this object
         */
        public Builder splitAtCollections(String... names) {
            return split(names, "names", List::of);
        }

        private Builder split(String[] texts, String argument, Function<String, Object> splitKey) {
            Args.given(texts, argument);
            for (String text : texts) {
                Args.given(text, argument);
                splitKeys.add(splitKey.apply(text));
            }
            return set("split-at", List.copyOf(splitKeys));
        }

        /**
         * Splits partitions automatically by size. An unpartitioned store needs one {@link KvStore#split} first.
         *
         * @param bytes the size above which a partition is split, at least 1024; by default none is
         * @return this object
         */
        public Builder splitBytes(long bytes) {
            return set("split-bytes", Args.atLeast(1024, bytes, "bytes"));
        }

        /**
         * Sets how long a server may be unreachable before its partitions are reassigned.
         *
         * @param silence defaults to 30 minutes
         * @return this object
         */
        public Builder replaceAfter(Duration silence) {
            Args.given(silence, "silence");
            return set("replace-after-ms", Args.positiveMillis(silence));
        }

        @Override
        Builder self() {
            return this;
        }

        @Override
        IPersistentMap config() {
            return settings();
        }

        @Override
        KvStore started(Object store) {
            return new KvStore(store);
        }

        @Override
        public KvStore open() {
            return start(OPEN);
        }
    }

    final Object store;

    /** The Clojure store as seen by this view. */
    private final Object view;

    private final KeySpace keys;

    KvStore(Object store) {
        this(store, store, KeySpace.TEXT);
    }

    private KvStore(Object store, Object view, KeySpace keys) {
        this.store = store;
        this.view = view;
        this.keys = keys;
    }

    // Views.

    /**
     * Returns a view of the keys that the HTTP API and the {@code quorate} command use by default, which are separate
     * from all others. It has no structures, but a {@link Grant} can guard its writes. If a key is not UTF-8, its bytes
     * from 0x80 up appear as the characters U+DC80 to U+DCFF.
     *
     * @return a view of the same store; closing either closes both
     */
    public KvStore raw() {
        return new KvStore(store, Clj.call(() -> RAW.invoke(store)), KeySpace.RAW);
    }

    /**
     * Returns a view that reaches everything a Clojure program writes. Keys, prefixes, names, map keys, set elements
     * and schedule ids are {@link Edn EDN text}, such as {@code :config} or {@code [:user 7]}; a string needs its
     * quotes. The values of keys are EDN text in UTF-8. Open structures with {@link Codec#edn} or {@link Codec#record}.
     *
     * @return a view of the same store; closing either closes both
     */
    public KvStore edn() {
        return new KvStore(store, store, KeySpace.EDN);
    }

    private Object structures() {
        if (keys == KeySpace.RAW) {
            throw QuorateException.invalid(
                    "The raw view has only plain keys; use the store itself for shared data, locks, queues and logs.");
        }
        return store;
    }

    // Keys.

    /**
     * Sets a key.
     *
     * @param key the key
     * @param value its new value
     * @param options conditions and expiry
     * @return a future that completes on commit
     */
    public CompletableFuture<Written> put(String key, byte[] value, PutOption... options) {
        Args.given(key, "key");
        Args.given(value, "value");
        Args.given(options, "options");
        Transactions.outside("KvStore.put");
        // put! would build the same transaction.
        return options.length == 0
                ? transact(Txn.putting(key, value))
                : Clj.then(() -> PUT.invoke(view, keys.key(key), keys.value(value), Option.map(options)), Written::of);
    }

    /**
     * Removes a key.
     *
     * @param key the key; it need not exist
     * @param options conditions
     * @return a future that completes on commit
     */
    public CompletableFuture<Written> delete(String key, PutOption... options) {
        Args.given(key, "key");
        Args.given(options, "options");
        Transactions.outside("KvStore.delete");
        PutOption.refuseExpiry(options);
        return Clj.then(() -> DELETE.invoke(view, keys.key(key), Option.map(options)), Written::of);
    }

    /**
     * Adds to a counter without opening it. The key keeps its expiry, unless an option gives another. With
     * {@link PutOption#expiresAfter} and {@link PutOption#keepTtl}, it counts within a fixed window, as a rate limiter
     * does.
     *
     * @param key the key; an absent key counts as 0
     * @param n may be negative
     * @param options conditions and expiry
     * @return the sum once committed, or empty if a condition did not hold
     */
    public CompletableFuture<OptionalLong> add(String key, long n, PutOption... options) {
        Args.given(key, "key");
        Args.given(options, "options");
        Transactions.outside("KvStore.add");
        return Clj.then(
                () -> ADD.invoke(view, keys.key(key), n, Option.map(options)), sum -> Clj.optionalNumber(sum, "value"));
    }

    /**
     * Reads a key's expiry linearizably.
     *
     * @param key the key
     * @return empty if there is no such key
     */
    public CompletableFuture<Optional<Expiry>> ttl(String key) {
        Args.given(key, "key");
        Transactions.outside("KvStore.ttl");
        return Clj.then(
                () -> TTL.invoke(view, keys.key(key)),
                found -> Optional.ofNullable(found).map(Expiry::of));
    }

    /**
     * Reads a key linearizably.
     *
     * @param key the key
     * @return empty if there is no such key
     */
    public CompletableFuture<Optional<Entry>> get(String key) {
        return get(key, Consistency.LINEARIZABLE);
    }

    /**
     * Reads a key.
     *
     * @param key the key
     * @param consistency the consistency level
     * @return empty if there is no such key
     */
    public CompletableFuture<Optional<Entry>> get(String key, Consistency consistency) {
        Args.given(key, "key");
        Args.given(consistency, "consistency");
        Transactions.outside("KvStore.get");
        return Clj.then(
                () -> GET.invoke(view, keys.key(key), consistency.options()),
                found -> Optional.ofNullable(found).map(entry -> Entry.of(keys, key, entry)));
    }

    /**
     * Reads a key with {@link Consistency#LOCAL} and blocks for the result. A server reads its replica on the calling
     * thread, which is much faster than waiting for a future; the disk access then has no timeout.
     *
     * @param key the key
     * @return the entry, or empty if the key does not exist
     * @throws QuorateException if the read fails
     */
    public Optional<Entry> getLocal(String key) {
        Args.given(key, "key");
        Transactions.outside("KvStore.getLocal");
        return Clj.call(() -> Optional.ofNullable(GET_BLOCKING.invoke(view, keys.key(key), Consistency.LOCAL.options()))
                .map(entry -> Entry.of(keys, key, entry)));
    }

    /**
     * Reads a page of the keys with a prefix, in order.
     *
     * @param prefix the prefix
     * @param after null for the first page, then {@link ScanPage#next}
     * @param limit the maximum page size, at least 1; pages are capped at 4,096 entries and are shorter if values are
     *     large
     * @return the page
     */
    public CompletableFuture<ScanPage> scan(Prefix prefix, String after, int limit) {
        Args.given(prefix, "prefix");
        Transactions.outside("KvStore.scan");
        IPersistentMap first = Clj.map("limit", Args.atLeast(1, limit, "limit"));
        // Not Clj.with, which would drop the key nil.
        IPersistentMap options = after == null ? first : first.assoc(Clj.key("after"), keys.key(after));
        return Clj.then(() -> SCAN.invoke(view, keys.prefix(prefix), options), page -> ScanPage.of(keys, page));
    }

    /**
     * Executes a transaction.
     *
     * @param txn conditions and writes
     * @return a future that completes on commit
     */
    public CompletableFuture<Written> transact(Txn txn) {
        Args.given(txn, "txn");
        Transactions.outside("KvStore.transact");
        return Clj.then(() -> TXN.invoke(view, txn.asMap(keys), txn.options()), Written::of);
    }

    /**
     * Watches the keys with a prefix.
     *
     * @param prefix the prefix
     * @param listener receives each later change in order, on a thread shared by all watches;
     *     {@link Change.Kind#MISSED} marks a gap
     * @return the watch, which also ends when the store closes
     */
    public Watch watch(Prefix prefix, Consumer<Change> listener) {
        Args.given(prefix, "prefix");
        Args.given(listener, "listener");
        return watchChanges(keys.prefix(prefix), true, 0, listener);
    }

    /**
     * Watches the keys with a prefix, starting after a revision. If they span partitions, use {@link #watchFrom}.
     *
     * @param prefix the prefix
     * @param revision the last revision seen, such as that of a scan's first {@link ScanPage}
     * @param listener receives each change after it, or {@link Change.Kind#MISSED} if that history was compacted
     * @return the watch, which also ends when the store closes
     */
    public Watch watchAfter(Prefix prefix, long revision, Consumer<Change> listener) {
        Args.given(prefix, "prefix");
        Args.given(listener, "listener");
        return watchChanges(keys.prefix(prefix), true, Args.atLeast(0, revision, "revision") + 1, listener);
    }

    /**
     * Gets the position of a prefix after every acknowledged write. Take it before a {@link #scan}, and a watch from it
     * receives every change that the pages may lack.
     *
     * @param prefix the prefix
     * @return a short, URL-safe string that contains no keys, and is valid on every server and client of the cluster,
     *     also after splits
     */
    public CompletableFuture<String> cursor(Prefix prefix) {
        Args.given(prefix, "prefix");
        Transactions.outside("KvStore.cursor");
        return Clj.then(() -> CURSOR.invoke(view, keys.prefix(prefix), Clj.map("prefix?", true)), String.class::cast);
    }

    /**
     * Watches the keys with a prefix, starting after a cursor. They may span partitions. If the cursor is too old, or
     * from another or a restored cluster, a batch is {@link ChangeBatch#missed} and the watch continues from the
     * present.
     *
     * @param prefix the prefix
     * @param cursor from {@link #cursor} or a {@link ChangeBatch} for the same prefix
     * @param listener receives the batches in order, on a thread shared by all watches
     * @return the watch, which also ends when the store closes
     * @throws QuorateException if the cursor is damaged or belongs to another prefix, or if this process is behind it
     *     and cannot reach a quorum
     */
    public Watch watchFrom(Prefix prefix, String cursor, Consumer<ChangeBatch> listener) {
        Args.given(prefix, "prefix");
        Args.given(cursor, "cursor");
        Args.given(listener, "listener");
        return watchEvents(
                keys.prefix(prefix), Clj.map("prefix?", true, "cursor", cursor), ChangeBatch.collector(keys, listener));
    }

    /**
     * Like {@link #watch}, for a single key.
     *
     * @param key the key; it need not exist
     * @param listener receives each later change
     * @return the watch, which also ends when the store closes
     */
    public Watch watchKey(String key, Consumer<Change> listener) {
        Args.given(key, "key");
        Args.given(listener, "listener");
        return watchChanges(keys.key(key), false, 0, listener);
    }

    private Watch watchChanges(Object key, boolean prefix, long revision, Consumer<Change> listener) {
        return watchEvents(key, Clj.map("prefix?", prefix, "from-revision", revision), event -> {
            Change change = Change.of(keys, event);
            if (change != null) {
                listener.accept(change);
            }
        });
    }

    private Watch watchEvents(Object key, IPersistentMap options, Consumer<Object> receiver) {
        AtomicBoolean closed = new AtomicBoolean();
        Object watch = Clj.call(() -> WATCH.invoke(view, key, options, Clj.fn(event -> {
            if (!closed.get()) {
                receiver.accept(event);
            }
            return null;
        })));
        return () -> {
            closed.set(true);
            try {
                Clj.call(() -> UNWATCH.invoke(store, watch));
            } catch (QuorateException failure) {
                // A closed store has ended its watches.
                if (failure.reason() != QuorateException.Reason.SHUTDOWN) {
                    throw failure;
                }
            }
        };
    }

    /**
     * Looks up the outcome of a write that timed out.
     *
     * @param failure a {@link QuorateException.Reason#COMMAND_TIMEOUT} from this store
     * @return the outcome, as far as this server knows
     */
    public Outcome outcome(QuorateException failure) {
        Args.given(failure, "failure");
        return Outcome.of(store, failure);
    }

    // Shared data. Opening it waits for the cluster the first time.

    /**
     * Opens a shared value.
     *
     * @param key the key that stores it
     * @param codec encodes and decodes values
     * @param initial written only if the key is absent; may be null
     * @param options expiry and timeout
     * @param <T> the type of the value
     * @return the value, kept up to date
     */
    public <T> SharedValue<T> value(String key, Codec<T> codec, T initial, DataOption... options) {
        Args.given(key, "key");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedValue.open(structures(), keys.key(key), codec, initial, options);
    }

    /**
     * Opens a shared counter.
     *
     * @param key the key that stores it
     * @return the number, kept up to date
     */
    public SharedCounter counter(String key) {
        return counter(key, new DataOption[0]);
    }

    /**
     * Opens a shared counter with options.
     *
     * @param key the key that stores it
     * @param options expiry and timeout
     * @return the number, kept up to date
     */
    public SharedCounter counter(String key, DataOption... options) {
        Args.given(key, "key");
        Args.given(options, "options");
        return SharedCounter.open(structures(), keys.key(key), options);
    }

    /**
     * Opens a shared map.
     *
     * @param name identifies the map across the cluster
     * @param codec encodes and decodes values
     * @param options expiry and timeout
     * @param <V> the type of its values
     * @return the map, kept up to date
     */
    public <V> SharedMap<V> map(String name, Codec<V> codec, DataOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedMap.open(structures(), keys, name, codec, options);
    }

    /**
     * Opens a shared set.
     *
     * @param name identifies the set across the cluster
     * @param options expiry and timeout
     * @return the set, kept up to date
     */
    public SharedSet set(String name, DataOption... options) {
        Args.given(name, "name");
        Args.given(options, "options");
        return SharedSet.open(structures(), keys, name, options);
    }

    /**
     * Updates values, maps, sets, queues and logs in one transaction. The body reads a consistent snapshot and is
     * retried on conflict, so it must not block or have side effects. Futures inside it complete immediately. Direct
     * calls such as {@link #put} and {@link #get} are rejected there; use {@link #value} for a single key.
     *
     * <p>The outcome is strictly serializable, even if the body only reads or throws, so the call fails in an outage.
     * To have such a body answered from the cache instead, see {@link #atomically(Supplier, Consistency)}.
     *
     * @param body uses structures that are already open; if it throws, nothing is written and the exception propagates
     * @param <T> the type of the result
     * @return the result of the body, once committed
     */
    public <T> T atomically(Supplier<T> body) {
        Args.given(body, "body");
        return Transactions.run(store, null, body);
    }

    /**
     * Like {@link #atomically(Supplier)}, with a consistency level for a body that writes nothing or throws.
     *
     * @param body the transaction
     * @param consistency {@code LINEARIZABLE} and {@code LEASE} fail with {@link QuorateException.Reason#UNAVAILABLE}
     *     in an outage. {@code LOCAL} reads a snapshot of the cache without network traffic
     * @param <T> the type of the result
     * @return the result of the body
     */
    public <T> T atomically(Supplier<T> body, Consistency consistency) {
        Args.given(body, "body");
        Args.given(consistency, "consistency");
        return Transactions.run(store, consistency.explicitOptions(), body);
    }

    /**
     * Like {@link #atomically(Supplier)}, but fails with {@link QuorateException.Reason#LOST} unless a lock is still
     * held. That includes a body that writes nothing, which therefore also fails in an outage.
     *
     * @param grant the lock
     * @param body the transaction
     * @param <T> the type of the result
     * @return the result of the body
     */
    public <T> T atomically(Grant grant, Supplier<T> body) {
        Args.given(grant, "grant");
        Args.given(body, "body");
        return Transactions.run(store, Clj.map("while", grant.inner()), body);
    }

    /**
     * Registers this process and lists all live registered processes by server name. A process disappears when it
     * closes the view or its store, or its session times out.
     *
     * @param note visible to other processes; may be null
     * @return a view that can be watched for arrivals and departures
     */
    public View<Map<String, Member>> members(String note) {
        return Member.all(structures(), note);
    }

    // Locks.

    /**
     * Returns a distributed lock with a fencing token, which is released if its holder dies. It is reentrant by name:
     * the holding thread can lock and unlock it through any object from this store, including those of {@link #lock}.
     * It fences that thread's writes and transactions on this store.
     *
     * <p>No lock is granted without a quorum, so prefer {@link Lock#tryLock(long, TimeUnit)}. That acquires a free lock
     * however short its timeout, waiting up to the command timeout for the reply. It returns false once its timeout has
     * passed and there has been no leader for two seconds.
     *
     * @param name identifies the lock across the cluster
     * @return a lock whose loss is logged, reported to {@link ServerOptions#onError}, and thrown by {@code unlock}
     */
    public FencedLock fencedLock(String name) {
        Args.given(name, "name");
        return Locks.fencedLock(structures(), keys.key(name));
    }

    /**
     * The same as {@link #fencedLock}.
     *
     * @param name identifies the lock across the cluster
     * @return a lock whose {@code unlock} waits up to a second for the release to commit
     */
    public Lock lock(String name) {
        Args.given(name, "name");
        return Locks.fencedLock(structures(), keys.key(name));
    }

    /**
     * Acquires a fair lock. Cancel the future or interrupt its {@code get} to stop waiting.
     *
     * <p>To bound the wait, use {@link LockOption#timeout}. A timed {@code get} does not end it: if the future is then
     * dropped, it may hold the lock until it has been garbage collected. The lock is then released, with a warning.
     *
     * @param name identifies the lock across the cluster
     * @param options such as a timeout or a number of permits
     * @return the lock, which the caller must close. Fails with {@link QuorateException.Reason#LOCK_TIMEOUT}
     */
    public CompletableFuture<Grant> acquire(String name, LockOption... options) {
        Args.given(name, "name");
        Args.given(options, "options");
        return Locks.acquire(structures(), keys.key(name), options);
    }

    /**
     * Joins the leader election for a role.
     *
     * @param role identifies the role across the cluster
     * @param note visible to others through {@link #leader}; may be null
     * @param action runs on its own thread whenever this process is elected, and is interrupted if it loses the role.
     *     When it returns or throws, the next candidate takes over and this process campaigns again. Its writes are
     *     fenced as under a {@link #fencedLock}
     * @return a handle whose {@code close} interrupts the action and waits for it
     */
    public Registration lead(String role, String note, Action<Grant> action) {
        Args.given(role, "role");
        Args.given(action, "action");
        return Locks.lead(structures(), keys.key(role), note, action);
    }

    /**
     * Observes the holder of a role or lock. Blocks until the current holder is known.
     *
     * @param name the name of the role or lock
     * @return a view that is empty while there is no holder; close it after use
     */
    public View<Optional<Leader>> leader(String name) {
        Args.given(name, "name");
        return Locks.leader(structures(), keys.key(name));
    }

    // Queues and logs.

    /**
     * Opens a work queue.
     *
     * @param name identifies the queue across the cluster
     * @param codec encodes and decodes values
     * @param options merged into the stored options; without any, opening adopts those and creates nothing
     * @param <T> the type of the jobs
     * @return the queue
     */
    public <T> JobQueue<T> queue(String name, Codec<T> codec, QueueOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return JobQueue.open(structures(), keys, name, codec, options);
    }

    /**
     * Opens an append-only log with independent readers.
     *
     * @param name identifies the log across the cluster
     * @param codec encodes and decodes values
     * @param options merged into the stored options; without any, opening adopts those and creates nothing
     * @param <T> the type of the entries
     * @return the log
     */
    public <T> SharedLog<T> log(String name, Codec<T> codec, LogOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedLog.open(structures(), keys, name, codec, options);
    }

    // Compaction.

    /**
     * Gives this server's unused disk space back. Needs no quorum; reads and writes continue. Not for clients.
     *
     * @return the disk usage before and after; times out after an hour
     */
    public CompletableFuture<Compaction> compact() {
        return Clj.then(() -> COMPACT.invoke(store), Compaction::of);
    }

    // Partitions.

    /**
     * Lists the partitions as last reported to this server.
     *
     * @return the partitions in key order; empty for an unpartitioned store
     */
    public List<Partition> partitions() {
        return ((List<?>) Clj.call(() -> PARTITIONS.invoke(store)))
                .stream().map(Partition::of).toList();
    }

    /**
     * Moves a partition and pins it. Reads and writes continue meanwhile.
     *
     * @param partition its number
     * @param servers one per replica, with the preferred leader first; empty to restore automatic placement
     * @return a future that completes after the move. After ten minutes it fails with
     *     {@link QuorateException.Reason#COMMAND_TIMEOUT}, but the move continues
     */
    public CompletableFuture<Void> move(int partition, List<String> servers) {
        Args.given(servers, "servers");
        servers.forEach(server -> Args.given(server, "servers"));
        Transactions.outside("KvStore.move");
        return Clj.then(() -> MOVE.invoke(store, (long) partition, servers), done -> null);
    }

    /**
     * Gets the approximate size of each partition's keys and values, as last reported to this server.
     *
     * @return bytes by partition number
     */
    public Map<Integer, Long> partitionBytes() {
        List<?> all = (List<?>) Clj.call(() -> PARTITIONS.invoke(store));
        return all.stream()
                .collect(Collectors.toUnmodifiableMap(
                        one -> (int) Clj.number(one, "partition"), one -> Clj.numberOr(one, "bytes", 0)));
    }

    /**
     * Moves the keys from {@code key} up to the next split key into a new partition. Reads and writes continue
     * meanwhile. Idempotent, and not available on a client.
     *
     * @param key the first key of the new partition
     * @param options the first split of an unpartitioned store needs {@link SplitOption#force}
     * @return a future that completes after the split. It fails with {@link QuorateException.Reason#INVALID} if the
     *     split is refused, and {@link QuorateException.Reason#UNAVAILABLE} if it could not start or was cancelled
     */
    public CompletableFuture<Void> split(String key, SplitOption... options) {
        Args.given(key, "key");
        return splitAt(view, keys.key(key), options);
    }

    /**
     * Like {@link #split}, for maps and sets, which sort by name after all keys.
     *
     * @param name the first map or set of the new partition
     * @param options as for {@link #split}
     * @return a future that completes after the split
     */
    public CompletableFuture<Void> splitAtCollection(String name, SplitOption... options) {
        Args.given(name, "name");
        return splitAt(
                structures(), keys.key(name) instanceof List<?> path ? path : Clj.vector(keys.key(name)), options);
    }

    private static CompletableFuture<Void> splitAt(Object target, Object key, SplitOption[] options) {
        Args.given(options, "options");
        Transactions.outside("KvStore.split");
        return Clj.then(() -> SPLIT.invoke(target, key, Option.map(options)), done -> null);
    }

    /**
     * Previews a {@link #split} without changing anything.
     *
     * @param key the first key of the new partition
     * @return a future of the changes in behaviour that {@link SplitOption#force} would have to confirm
     */
    public CompletableFuture<List<String>> checkSplit(String key) {
        Args.given(key, "key");
        Transactions.outside("KvStore.checkSplit");
        return Clj.then(
                () -> CHECK_SPLIT.invoke(view, keys.key(key)),
                found -> Clj.list(Clj.get(found, "differences"), String.class::cast));
    }

    /**
     * Cancels the running split.
     *
     * @return a future of whether there was one. It fails with {@link QuorateException.Reason#INVALID} once the cutover
     *     has begun
     */
    public CompletableFuture<Boolean> cancelSplit() {
        Transactions.outside("KvStore.cancelSplit");
        return Clj.then(() -> CANCEL_SPLIT.invoke(store), Boolean.class::cast);
    }

    /**
     * Describes the running split as last reported to this server.
     *
     * @return its progress, or empty if there is none
     */
    public Optional<SplitProgress> splitProgress() {
        return Optional.ofNullable(Clj.call(() -> SPLIT_PROGRESS.invoke(store))).map(SplitProgress::of);
    }

    // The server.

    /**
     * Gives access to listings of queues, logs, locks and shared data.
     *
     * @return the catalog, which needs no closing
     */
    public Catalog catalog() {
        return new Catalog(structures(), keys);
    }

    /**
     * Returns this server's view of itself and the cluster.
     *
     * @return the current status
     */
    public Status status() {
        return Status.of(cluster().status());
    }

    /**
     * Gives access to membership, backups, metrics and leader changes.
     *
     * @return the cluster, which needs no closing
     */
    public Cluster cluster() {
        return new Cluster(store);
    }

    /**
     * Returns the underlying Clojure store, for functions that have no Java wrapper.
     *
     * @return the first argument of the functions in {@code quorate.kv}
     */
    public Object unwrap() {
        return view;
    }

    /** Stops the server, or disconnects the client. Pending calls fail. */
    @Override
    public void close() {
        Clj.call(() -> CLOSE.invoke(store));
    }
}
