package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Function;

/**
 * A test cluster of real servers in this JVM, named "a", "b", "c" and so on. The Clojure namespace {@code quorate.test}
 * documents how it differs from separate processes.
 *
 * <pre>{@code
 * try (TestCluster<KvStore> cluster = TestCluster.start(3)) {
 *     String leader = cluster.untilLeader();
 *     cluster.node(leader).put("visits", one).get();
 *     cluster.kill(leader);
 * }
 * }</pre>
 *
 * @param <N> the node type: a {@link KvStore} or a {@link ReplicatedState}
 */
public final class TestCluster<N> implements AutoCloseable {
    private static final IFn CLUSTER = Clj.function("quorate.test", "cluster");
    private static final IFn SERVERS = Clj.function("quorate.test", "servers");
    private static final IFn NODE = Clj.function("quorate.test", "node");
    private static final IFn CLIENT = Clj.function("quorate.test", "client");
    private static final IFn CLIENT_ADDRESSES = Clj.function("quorate.test", "client-addresses");
    private static final IFn LEADER = Clj.function("quorate.test", "leader");
    private static final IFn UNTIL_LEADER = Clj.function("quorate.test", "until-leader");
    private static final IFn KILL = Clj.function("quorate.test", "kill!");
    private static final IFn RESTART = Clj.function("quorate.test", "restart!");
    private static final IFn PARTITION = Clj.function("quorate.test", "partition!");
    private static final IFn HEAL = Clj.function("quorate.test", "heal!");
    private static final IFn PAUSE = Clj.function("quorate.test", "pause!");
    private static final IFn RESUME = Clj.function("quorate.test", "resume!");

    private final Object cluster;
    private final Map<String, ServerOptions<N, ?>> settings;

    private TestCluster(Object cluster, Map<String, ServerOptions<N, ?>> settings) {
        this.cluster = cluster;
        this.settings = settings;
    }

    /**
     * Starts key-value stores and waits until they form a cluster.
     *
     * @param servers the cluster size, 1 to 9
     * @return the cluster, which the caller must close
     */
    public static TestCluster<KvStore> start(int servers) {
        return start(servers, Quorate::kv);
    }

    /**
     * Starts servers with custom settings and waits until they form a cluster. Addresses and directories are assigned
     * automatically.
     *
     * @param servers the cluster size, 1 to 9
     * @param settings the settings of the server with this name, such as {@code Quorate::kv}; called for each start
     * @param <N> the node type
     * @return the cluster, which the caller must close
     */
    public static <N> TestCluster<N> start(int servers, Function<String, ServerOptions<N, ?>> settings) {
        Args.given(settings, "settings");
        Map<String, ServerOptions<N, ?>> last = new ConcurrentHashMap<>();
        Object cluster = Clj.call(() -> CLUSTER.invoke((long) servers, Clj.fn(name -> {
            ServerOptions<N, ?> own = settings.apply((String) name);
            last.put((String) name, own);
            return own.config()
                    .without(Clj.key("this-server"))
                    .without(Clj.key("servers"))
                    .without(Clj.key("log-directory"));
        })));
        return new TestCluster<>(cluster, last);
    }

    /**
     * The names of all servers.
     *
     * @return the names, in order
     */
    @SuppressWarnings("unchecked")
    public List<String> servers() {
        return (List<String>) SERVERS.invoke(cluster);
    }

    /**
     * Returns a server's store or state machine.
     *
     * @param server its name
     * @return the store or state
     * @throws IllegalStateException after {@link #kill}
     */
    public N node(String server) {
        Args.given(server, "server");
        Object node = Clj.call(() -> NODE.invoke(cluster, server));
        if (node == null) {
            throw new IllegalStateException("The server " + server + " was killed; restart it first.");
        }
        return settings.get(server).started(node);
    }

    /**
     * Connects a new client to a cluster of key-value stores.
     *
     * @return the client, which is closed with the cluster
     */
    public KvStore client() {
        return connect().open();
    }

    /**
     * Like {@link Quorate#connect} with this cluster's addresses, for a client with a token or of a state machine.
     *
     * @return a builder, whose clients are closed with the cluster
     */
    public ClientOptions connect() {
        return new ClientOptions(Clj.map(), connector(Clj.key("kv")), connector(null));
    }

    private IFn connector(Object machine) {
        return Clj.fn(options -> CLIENT.invoke(cluster, ((IPersistentMap) options).assoc(Clj.key("machine"), machine)));
    }

    /**
     * Returns the client ports, for an application that calls {@link Quorate#connect} itself.
     *
     * @return {@code host:port} in the order of {@link #servers}; they stay valid across restarts
     */
    public List<String> clientAddresses() {
        return Clj.list(Clj.call(() -> CLIENT_ADDRESSES.invoke(cluster)), String.class::cast);
    }

    /**
     * Simulates a client crash. Its locks, jobs and ephemeral keys remain until its session times out.
     *
     * @param client from {@link #client} or {@link #connect}
     */
    public void killClient(KvStore client) {
        Args.given(client, "client");
        Clj.call(() -> KILL.invoke(cluster, client.store));
    }

    /**
     * Returns the leader that has a quorum.
     *
     * @return its name
     */
    public Optional<String> leader() {
        return Optional.ofNullable((String) Clj.call(() -> LEADER.invoke(cluster)));
    }

    /**
     * Waits up to 30 seconds for a leader that has a quorum.
     *
     * @return its name
     */
    public String untilLeader() {
        return (String) Clj.call(() -> UNTIL_LEADER.invoke(cluster));
    }

    /**
     * Simulates a server crash, as closely as one JVM allows.
     *
     * @param server its name
     */
    public void kill(String server) {
        Args.given(server, "server");
        Clj.call(() -> KILL.invoke(cluster, server));
    }

    /**
     * Restarts a server from its data directory.
     *
     * @param server its name
     * @return its new store or state machine
     */
    public N restart(String server) {
        Args.given(server, "server");
        Clj.call(() -> RESTART.invoke(cluster, server));
        return node(server);
    }

    /**
     * Isolates some servers from the rest until {@link #heal}.
     *
     * @param servers their names
     */
    public void partition(String... servers) {
        Args.given(servers, "servers");
        Clj.call(() -> PARTITION.invoke(cluster, List.of(servers)));
    }

    /** Heals the network partition. */
    public void heal() {
        Clj.call(() -> HEAL.invoke(cluster));
    }

    /**
     * Makes a server appear suspended to its peers until {@link #resume}.
     *
     * @param server its name
     */
    public void pause(String server) {
        Args.given(server, "server");
        Clj.call(() -> PAUSE.invoke(cluster, server));
    }

    /**
     * Resumes a paused server.
     *
     * @param server its name
     */
    public void resume(String server) {
        Args.given(server, "server");
        Clj.call(() -> RESUME.invoke(cluster, server));
    }

    /** Stops all servers and deletes their files. */
    @Override
    public void close() {
        Clj.close(cluster);
    }
}
