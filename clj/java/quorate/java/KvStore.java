package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import quorate.impl.Preloader;

/**
 * A key-value store that all servers of a cluster share, and everything that is built on it: values, maps, locks, queues. Safe for any number of threads.
 *
 * <p>Its keys are texts, its values bytes. Clojure programs see the same keys, as strings, with {@code quorate.kv}.
 */
public final class KvStore implements AutoCloseable {
    private static final IFn OPEN = Clj.function("quorate.kv", "open");
    private static final IFn CLOSE = Clj.function("quorate.kv", "close");
    private static final IFn PUT = Clj.function("quorate.kv", "put!");
    private static final IFn GET = Clj.function("quorate.kv", "get");
    private static final IFn DELETE = Clj.function("quorate.kv", "delete!");
    private static final IFn TXN = Clj.function("quorate.kv", "txn!");
    private static final IFn SCAN = Clj.function("quorate.kv", "scan");
    private static final IFn WATCH = Clj.function("quorate.kv", "watch!");
    private static final IFn UNWATCH = Clj.function("quorate.kv", "unwatch!");
    private static final IFn PARTITIONS = Clj.function("quorate.kv", "partitions");
    private static final IFn MOVE = Clj.function("quorate.kv", "move!");
    private static final IFn STATUS = Clj.function("quorate.raft", "status");

    /** The settings of a store. */
    public static final class Builder extends ServerOptions<KvStore, Builder> {
        private final List<Object> borders = new ArrayList<>();

        Builder(String name) {
            super(name);
        }

        /**
         * Keeps each partition on only some of the servers. The same on all of them, from their first start on.
         *
         * @param replicas on how many; 3 if only borders are given
         * @return this
         */
        public Builder replicas(int replicas) {
            return set("replicas", Args.atLeast(1, replicas, "replicas"));
        }

        /**
         * Adds borders between partitions, 63 in all at most. The same on all servers, from their first start on. A transaction must stay in one partition, and
         * cannot have a lock, a queue or a log together with other data.
         *
         * @param keys each is the first of a partition, also for values and counters; in any order
         * @return this
         */
        public Builder splitAt(String... keys) {
            return split(keys, "keys", key -> key);
        }

        /**
         * {@link #splitAt} for maps and sets, which come after all keys, in the order of their names.
         *
         * @param names each is that of the first map or set of a partition
         * @return this
         */
        public Builder splitAtCollections(String... names) {
            return split(names, "names", List::of);
        }

        private Builder split(String[] texts, String argument, Function<String, Object> border) {
            Args.given(texts, argument);
            for (String text : texts) {
                Args.given(text, argument);
                borders.add(border.apply(text));
            }
            return set("split-at", List.copyOf(borders));
        }

        /**
         * How long a server may be silent before others get its partitions.
         *
         * @param silence 30 minutes without this
         * @return this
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
            Preloader.nativeLibrary();
            return started(Clj.call(() -> OPEN.invoke(config())));
        }
    }

    final Object store;

    private KvStore(Object store) {
        this.store = store;
    }

    // Keys.

    /**
     * Sets a key.
     *
     * @param key the key
     * @param value its new value
     * @param options conditions, and a lifetime
     * @return done when a majority has it on disk
     */
    public CompletableFuture<Written> put(String key, byte[] value, PutOption... options) {
        Args.given(key, "key");
        Args.given(value, "value");
        Args.given(options, "options");
        Transactions.outside("KvStore.put");
        // A transaction is the shortest way; put! makes one, too.
        return options.length == 0
                ? transact(Txn.putting(key, value))
                : Clj.then(() -> PUT.invoke(store, key, value, Option.map(options)), Written::of);
    }

    /**
     * Removes a key.
     *
     * @param key the key; it need not exist
     * @param options conditions
     * @return done when a majority has it on disk
     */
    public CompletableFuture<Written> delete(String key, PutOption... options) {
        Args.given(key, "key");
        Args.given(options, "options");
        Transactions.outside("KvStore.delete");
        IPersistentMap conditions = Option.map(options);
        if (conditions != null && (conditions.containsKey(Clj.key("ttl-ms")) || conditions.containsKey(Clj.key("while-alive?")))) {
            throw QuorateException.invalid("A delete has no lifetime; give expiresAfter or whileOpen to put.");
        }
        return Clj.then(() -> DELETE.invoke(store, key, conditions), Written::of);
    }

    /**
     * Reads a key. Sees every write that was done before, by any server.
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
     * @param consistency how new the answer must be
     * @return empty if there is no such key
     */
    public CompletableFuture<Optional<Entry>> get(String key, Consistency consistency) {
        Args.given(key, "key");
        Args.given(consistency, "consistency");
        Transactions.outside("KvStore.get");
        return Clj.then(() -> GET.invoke(store, key, consistency.options()), found -> Optional.ofNullable(found).map(entry -> Entry.of(key, entry)));
    }

    /**
     * Reads the keys with a common beginning, in order.
     *
     * @param prefix the beginning
     * @param after null for the first page, then {@link ScanPage#next}
     * @param limit at most so many, 1 or more; a page has fewer if values are large, and never more than 4,096
     * @return a page, which says whether there are more
     */
    public CompletableFuture<ScanPage> scan(Prefix prefix, String after, int limit) {
        Args.given(prefix, "prefix");
        Transactions.outside("KvStore.scan");
        return Clj.then(() -> SCAN.invoke(store, prefix.text(), Clj.map("after", after, "limit", Args.atLeast(1, limit, "limit"))), ScanPage::of);
    }

    /**
     * Carries out a transaction.
     *
     * @param txn conditions and writes
     * @return done when a majority has it on disk
     */
    public CompletableFuture<Written> transact(Txn txn) {
        Args.given(txn, "txn");
        Transactions.outside("KvStore.transact");
        return Clj.then(() -> TXN.invoke(store, txn.asMap(), txn.options()), Written::of);
    }

    /**
     * Watches the keys with a common beginning.
     *
     * @param prefix the beginning
     * @param listener gets each later change, in order, on a thread for all watches; {@link Change.Kind#MISSED} in place of lost ones
     * @return the watch; it ends with the store at the latest
     */
    public Watch watch(Prefix prefix, Consumer<Change> listener) {
        Args.given(prefix, "prefix");
        Args.given(listener, "listener");
        return watchFrom(prefix, 0, listener);
    }

    /**
     * Watches the keys with a common beginning, without a gap after what was read. They must be in one partition, if the store has any.
     *
     * @param prefix the beginning
     * @param revision the last that is known, such as that of the first {@link ScanPage} of a scan
     * @param listener gets each change after that, past ones too; {@link Change.Kind#MISSED} if they are too old
     * @return the watch; it ends with the store at the latest
     */
    public Watch watchAfter(Prefix prefix, long revision, Consumer<Change> listener) {
        Args.given(prefix, "prefix");
        Args.given(listener, "listener");
        return watchFrom(prefix, Args.atLeast(0, revision, "revision") + 1, listener);
    }

    private Watch watchFrom(Prefix prefix, long revision, Consumer<Change> listener) {
        AtomicBoolean closed = new AtomicBoolean();
        Object watch = Clj.call(() -> WATCH.invoke(store, prefix.text(), Clj.map("prefix?", true, "from-revision", revision), Clj.fn(event -> {
            Change change = Change.of(event);
            if (change != null && !closed.get()) {
                listener.accept(change);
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
     * What became of a write that timed out.
     *
     * @param failure with the reason {@link QuorateException.Reason#COMMAND_TIMEOUT}, from this store
     * @return the outcome, as far as this server knows
     */
    public Outcome outcome(QuorateException failure) {
        Args.given(failure, "failure");
        return Outcome.of(store, failure);
    }

    // Shared data. Opening it waits for the cluster the first time.

    /**
     * A value that all programs share.
     *
     * @param key where it is kept
     * @param codec makes it bytes
     * @param initial is written only where there is nothing yet; may be null
     * @param options a lifetime
     * @param <T> the type of the value
     * @return the value, kept up to date
     */
    public <T> SharedValue<T> value(String key, Codec<T> codec, T initial, DataOption... options) {
        Args.given(key, "key");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedValue.open(store, key, codec, initial, options);
    }

    /**
     * A number to which all programs add.
     *
     * @param key where it is kept
     * @return the number, kept up to date
     */
    public SharedCounter counter(String key) {
        Args.given(key, "key");
        return SharedCounter.open(store, key);
    }

    /**
     * A map that all programs share.
     *
     * @param name the same for all who want this map
     * @param codec makes its values bytes
     * @param options a lifetime for each entry
     * @param <V> the type of its values
     * @return the map, kept up to date
     */
    public <V> SharedMap<V> map(String name, Codec<V> codec, DataOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedMap.open(store, name, codec, options);
    }

    /**
     * A set that all programs share.
     *
     * @param name the same for all who want this set
     * @param options a lifetime for each element
     * @return the set, kept up to date
     */
    public SharedSet set(String name, DataOption... options) {
        Args.given(name, "name");
        Args.given(options, "options");
        return SharedSet.open(store, name, options);
    }

    /**
     * Changes values, maps, sets, queues and logs together, or not at all. What the body reads of them comes from one moment, and is still so when the changes take effect;
     * otherwise the body runs again. So it must have no other effects, and wait for nothing; futures within it are complete at once. The store's own {@link #put}, {@link #get} and
     * their like cannot take part, and are refused; use {@link #value} for a key.
     *
     * @param body changes something that was opened before. What it throws comes out, and nothing is written
     * @param <T> the type of the result
     * @return the result of the body, when a majority has the changes on disk
     */
    public <T> T atomically(Supplier<T> body) {
        Args.given(body, "body");
        return Transactions.run(store, null, body);
    }

    /**
     * {@link #atomically(Supplier)}, but only while this program holds a lock; otherwise it fails with {@link QuorateException.Reason#LOST}.
     *
     * @param grant the lock
     * @param body changes something
     * @param <T> the type of the result
     * @return the result of the body
     */
    public <T> T atomically(Grant grant, Supplier<T> body) {
        Args.given(grant, "grant");
        Args.given(body, "body");
        return Transactions.run(store, grant, body);
    }

    /**
     * The living programs that have called this method, by the names of their servers. One that ends goes at once, one that dies after some 12 seconds.
     *
     * @param note for others to see; may be null
     * @return watch it to learn who comes and goes
     */
    public View<Map<String, Member>> members(String note) {
        return Member.all(store, note);
    }

    // Locks.

    /**
     * A lock that all programs share. It is free again when its holder has died. {@link #acquire} is safer: it lets writes depend on the lock.
     *
     * @param name the same for all who want this lock
     * @return unlike with other locks, {@link Lock#tryLock(long, TimeUnit)} is the method to use: without a majority, nobody gets a lock. It gets a free lock
     *     however short its time is, and waits up to the command timeout for that answer. It has no conditions
     */
    public Lock lock(String name) {
        Args.given(name, "name");
        return Locks.lock(store, name);
    }

    /**
     * Gets in line for a lock, first come, first served. Cancelling the future leaves the line, and so does an interrupt in its {@code get}.
     *
     * @param name the same for all who want this lock
     * @param options how long to wait, how many may hold it
     * @return the lock; close it. Fails with {@link QuorateException.Reason#LOCK_TIMEOUT}
     */
    public CompletableFuture<Grant> acquire(String name, LockOption... options) {
        Args.given(name, "name");
        Args.given(options, "options");
        return Locks.acquire(store, name, options);
    }

    /**
     * Campaigns for a role, which one program has at a time.
     *
     * @param role the same for all who want this role
     * @param note for others to see, by {@link #leader}; may be null
     * @param action runs on a thread of its own whenever this program has the role, and is interrupted when the role is lost. When it returns or throws, the role goes to the next
     *     in line, and this program gets in line again
     * @return closing it interrupts the action, and waits until that has returned
     */
    public Registration lead(String role, String note, Action<Grant> action) {
        Args.given(role, "role");
        Args.given(action, "action");
        return Locks.lead(store, role, note, action);
    }

    /**
     * Who has a role or lock.
     *
     * @param name of the role or lock
     * @return empty while nobody has it. Close it when it is no longer needed
     */
    public View<Optional<Leader>> leader(String name) {
        Args.given(name, "name");
        return Locks.leader(store, name);
    }

    // Queues and logs.

    /**
     * A queue of jobs, each for one worker of one program.
     *
     * @param name the same for all who want this queue
     * @param codec makes jobs bytes
     * @param options limits and attempts, the same everywhere
     * @param <T> the type of the jobs
     * @return the queue
     */
    public <T> JobQueue<T> queue(String name, Codec<T> codec, QueueOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return JobQueue.open(store, name, codec, options);
    }

    /**
     * A log that many readers follow, each at its own pace.
     *
     * @param name the same for all who want this log
     * @param codec makes entries bytes
     * @param options how long entries stay, the same everywhere
     * @param <T> the type of the entries
     * @return the log
     */
    public <T> SharedLog<T> log(String name, Codec<T> codec, LogOption... options) {
        Args.given(name, "name");
        Args.given(codec, "codec");
        Args.given(options, "options");
        return SharedLog.open(store, name, codec, options);
    }

    // Partitions.

    /**
     * The partitions, as this server last heard of them.
     *
     * @return in the order of their keys; empty for a store without any
     */
    public List<Partition> partitions() {
        return ((List<?>) Clj.call(() -> PARTITIONS.invoke(store))).stream().map(Partition::of).toList();
    }

    /**
     * Moves a partition, and keeps it there. Reads and writes go on meanwhile.
     *
     * @param partition its number
     * @param servers as many as it has replicas, the first of which is to lead; none to let the cluster place it again
     * @return done when it has arrived. Fails with {@link QuorateException.Reason#COMMAND_TIMEOUT} after ten minutes, and the move goes on
     */
    public CompletableFuture<Void> move(int partition, List<String> servers) {
        Args.given(servers, "servers");
        servers.forEach(server -> Args.given(server, "servers"));
        Transactions.outside("KvStore.move");
        return Clj.then(() -> MOVE.invoke(store, (long) partition, servers), done -> null);
    }

    // The server.

    /**
     * What this server knows of itself and its cluster.
     *
     * @return the status of this moment
     */
    public Status status() {
        return Status.of(Clj.call(() -> STATUS.invoke(store)));
    }

    /** Closes the store and its server. Calls that wait fail. */
    @Override
    public void close() {
        Clj.call(() -> CLOSE.invoke(store));
    }
}
