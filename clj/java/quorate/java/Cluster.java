package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/**
 * Monitors and administers a cluster. See {@link KvStore#cluster}. Membership changes and backups need a member; a
 * client gets {@link QuorateException.Reason#INVALID}.
 */
public final class Cluster {
    private static final IFn STATUS = Clj.function("quorate.raft", "status");
    private static final IFn IS_LEADER = Clj.function("quorate.raft", "leader?");
    private static final IFn METRICS = Clj.function("quorate.raft", "metrics");
    private static final IFn SYNC = Clj.function("quorate.raft", "sync");
    private static final IFn ADD = Clj.function("quorate.raft", "add-server!");
    private static final IFn REMOVE = Clj.function("quorate.raft", "remove-server!");
    private static final IFn TRANSFER = Clj.function("quorate.raft", "transfer-leader!");
    private static final IFn ADD_WATCH = Clj.function("quorate.raft", "add-leader-watch");
    private static final IFn REMOVE_WATCH = Clj.function("quorate.raft", "remove-leader-watch");
    private static final IFn OBSERVE = Clj.function("quorate.impl.node", "observe-requests!");
    private static final IFn SAVE = Clj.function("quorate.backup", "save!");

    /**
     * A member of the Raft cluster.
     *
     * @param name its name
     * @param address the {@code host:port} at which other members reach it
     * @param voter whether it counts towards the quorum
     */
    public record Server(String name, String address, boolean voter) {
        static Server of(Object member) {
            return new Server(Clj.text(member, "name"), Clj.text(member, "address"), Clj.truth(member, "voter"));
        }
    }

    /**
     * Whether the cluster survives the loss of a zone.
     *
     * @param survives true if the cluster and all partitions keep their quorums if any one zone fails now
     * @param voters the zone of each voter that has reported one
     * @param critical the zones that the cluster or a partition cannot do without
     * @param advice what would stop and what to do, or null if it survives
     */
    public record Zones(boolean survives, Map<String, String> voters, List<String> critical, String advice) {
        static Zones of(Object zones) {
            Map<String, String> voters = Clj.list(Clj.get(zones, "voters"), voter -> voter).stream()
                    .filter(voter -> Clj.get(voter, "zone") != null)
                    .collect(Collectors.toUnmodifiableMap(
                            voter -> Clj.text(voter, "name"), voter -> Clj.text(voter, "zone")));
            List<String> critical = Clj.list(Clj.get(zones, "critical"), String.class::cast);
            return new Zones(Clj.truth(zones, "survives?"), voters, critical, Clj.text(zones, "advice"));
        }
    }

    private final Object node;
    private final IPersistentMap options;

    Cluster(Object node) {
        this(node, Clj.map());
    }

    private Cluster(Object node, IPersistentMap options) {
        this.node = node;
        this.options = options;
    }

    Object status() {
        return Clj.call(() -> STATUS.invoke(node));
    }

    /**
     * Sets the timeout for membership changes and backups, which take long if there is much data to copy.
     *
     * @param time must be positive
     * @return a new handle; this one is unchanged
     */
    public Cluster withTimeout(Duration time) {
        Args.given(time, "time");
        return new Cluster(node, Clj.map("timeout-ms", Args.requestMillis(time)));
    }

    /**
     * Lists the members as last reported to this process. Clients are not members.
     *
     * @return voters, learners and read replicas
     */
    public List<Server> members() {
        return Clj.list(Clj.get(status(), "members"), Server::of);
    }

    /**
     * Tells whether the cluster survives the loss of a {@link ServerOptions#zone zone}.
     *
     * @return this server's view; empty on a client, and if no voter has a zone
     */
    public Optional<Zones> zones() {
        return Optional.ofNullable(Clj.get(status(), "zones")).map(Zones::of);
    }

    /**
     * Adds a running server, or promotes a learner. It votes once it has caught up.
     *
     * @param name its name
     * @param address its {@code host:port}
     * @return a future that completes with the change
     */
    public CompletableFuture<Void> add(String name, String address) {
        Args.given(address, "address");
        return change(name, () -> ADD.invoke(node, name, address, options));
    }

    /**
     * Adds a running server without a vote, or demotes a voter. For a process that comes and goes, use
     * {@link ServerOptions#readReplica} instead.
     *
     * @param name its name
     * @param address its {@code host:port}
     * @return a future that completes with the change
     */
    public CompletableFuture<Void> addLearner(String name, String address) {
        Args.given(address, "address");
        return change(name, () -> ADD.invoke(node, name, address, Clj.with(options, "learner?", true)));
    }

    /**
     * Removes a member, after moving its partitions to others.
     *
     * @param name its name; may be this server
     * @return a future that completes with the change
     */
    public CompletableFuture<Void> remove(String name) {
        return change(name, () -> REMOVE.invoke(node, name, options));
    }

    /**
     * Makes a voter the leader.
     *
     * @param name its name
     * @return a future that completes once it leads
     */
    public CompletableFuture<Void> transferLeadership(String name) {
        return change(name, () -> TRANSFER.invoke(node, name, options));
    }

    private static CompletableFuture<Void> change(String name, Callable<Object> request) {
        Args.given(name, "name");
        Transactions.outside("A membership change");
        return Clj.then(request, done -> null);
    }

    /**
     * Backs up the whole cluster, including every write acknowledged before the call. Blocks; the server keeps serving.
     * The backup includes this server's named groups, and fails if one of them cannot be saved.
     *
     * @param file appears only after it has been verified and synced
     * @return the backup's index and size
     * @throws IOException if the file cannot be written
     */
    public Backup backup(Path file) throws IOException {
        Args.given(file, "file");
        return save(file.toFile());
    }

    /**
     * Like {@link #backup(Path)}, to a stream.
     *
     * @param out stays open
     * @return the backup's index and size
     * @throws IOException if the stream does
     */
    public Backup backup(OutputStream out) throws IOException {
        Args.given(out, "out");
        return save(out);
    }

    /**
     * Tells when the cluster's last complete backup was taken, on any member.
     *
     * @return empty on a client, and if there has been none since the cluster was bootstrapped or restored
     */
    public Optional<Instant> lastBackup() {
        return Optional.ofNullable((Long) Clj.get(status(), "last-backup-ms")).map(Instant::ofEpochMilli);
    }

    private Backup save(Object target) {
        Transactions.outside("backup");
        Object saved = Clj.call(() -> SAVE.invoke(node, target, options));
        return new Backup(Clj.number(saved, "index"), Clj.number(saved, "bytes"));
    }

    /**
     * Returns this process's metrics.
     *
     * @return Prometheus' text format
     */
    public String metrics() {
        return (String) Clj.call(() -> METRICS.invoke(node));
    }

    /**
     * Reports the latency and outcome of each later request of this store or client, for a metrics library. That
     * includes the requests behind shared data, locks and workers, so one call may cause several, or none if a cache
     * answers it. Requests are timed only while there is a listener.
     *
     * @param listener must be quick and thread-safe, and must not use the store. Its exceptions go to
     *     {@link ServerOptions#onError}
     * @return a handle that removes the listener; requests that are in flight are still reported
     */
    public Registration observeRequests(Consumer<Request> listener) {
        Args.given(listener, "listener");
        IFn stop = (IFn) Clj.call(() -> OBSERVE.invoke(node, Clj.action(Request::new, listener::accept)));
        return stop::invoke;
    }

    /**
     * Returns the address of this server's {@link ServerOptions#clients client port}.
     *
     * @return {@code host:port} with the actual port, or empty if it does not listen for clients
     */
    public Optional<String> clientAddress() {
        return Optional.ofNullable(Clj.get(status(), "clients")).map(clients -> Clj.text(clients, "listen"));
    }

    /**
     * Says whether this server refuses commands and linearizable reads, because it has stopped applying or its state
     * differs from the majority's. Never waits.
     *
     * @return the cause and its remedy, or empty if it is in service, or is a client
     */
    public Optional<String> outOfService() {
        return Optional.ofNullable(Clj.text(status(), "out-of-service"));
    }

    /**
     * Waits until a quorum responds and this process has caught up with it.
     *
     * @param time how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     */
    public void awaitQuorum(Duration time) {
        Args.given(time, "time");
        Transactions.outside("awaitQuorum");
        long millis = Args.requestMillis(time);
        try {
            Clj.call(() -> SYNC.invoke(node, Clj.map("timeout-ms", millis)));
        } catch (QuorateException failure) {
            String waiting = Clj.text(status(), "waiting-for");
            if (failure.reason() == QuorateException.Reason.UNAVAILABLE && waiting != null) {
                throw QuorateException.unavailable("The cluster was not ready within " + millis + " ms. " + waiting);
            }
            throw failure;
        }
    }

    /**
     * Reports the current leader, then each new leader and each loss of quorum. Calls never overlap. Changes may be
     * coalesced if they are brief or the listener is slow, but the latest state is always delivered.
     *
     * @param listener first called by this method, which propagates its exception; later calls run in the background,
     *     and their exceptions go to {@link ServerOptions#onError}
     * @return a handle that removes the listener
     */
    public Watch watch(Consumer<Leadership> listener) {
        Args.given(listener, "listener");
        LeaderWatch watch = new LeaderWatch(listener);
        watch.start();
        return watch;
    }

    /** Reads the status on each event, because an event may be older than the initial report. */
    private final class LeaderWatch extends AFn implements Watch {
        private final Consumer<Leadership> listener;
        private volatile boolean closed;
        private Leadership reported;

        LeaderWatch(Consumer<Leadership> listener) {
            this.listener = listener;
        }

        synchronized void start() {
            Clj.call(() -> ADD_WATCH.invoke(node, this, this));
            try {
                invoke(null);
            } catch (Throwable failure) {
                close();
                throw failure;
            }
        }

        @Override
        public synchronized Object invoke(Object event) {
            Leadership now = Leadership.of(Status.of(status()), (Boolean) Clj.call(() -> IS_LEADER.invoke(node)));
            boolean changed = reported == null || (now.hasQuorum() ? !now.equals(reported) : reported.hasQuorum());
            if (changed && !closed) {
                reported = now;
                listener.accept(now);
            }
            return null;
        }

        @Override
        public void close() {
            closed = true;
            Clj.call(() -> REMOVE_WATCH.invoke(node, this));
        }
    }
}
