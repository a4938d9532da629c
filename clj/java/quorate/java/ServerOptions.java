package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * The settings common to key-value stores and replicated state machines.
 *
 * @param <N> what is started: a {@link KvStore} or a {@link ReplicatedState}
 * @param <B> the builder itself
 */
public abstract class ServerOptions<N, B extends ServerOptions<N, B>> {
    private IPersistentMap config;
    private Duration startupWait;

    ServerOptions(String name) {
        config = Clj.map("this-server", name, "servers", List.of(name), "log-directory", "data/" + name);
    }

    abstract B self();

    /** Checks and completes the settings. */
    abstract IPersistentMap config();

    /** Wraps a node that was started with {@link #config}. */
    abstract N started(Object node);

    /** Implements {@link #open} with the Clojure function that starts the node. */
    final N start(IFn function) {
        Object node = Clj.call(() -> function.invoke(config()));
        if (startupWait != null) {
            try {
                new Cluster(node).awaitQuorum(startupWait);
            } catch (RuntimeException failure) {
                Clj.close(node);
                throw failure;
            }
        }
        return started(node);
    }

    /**
     * Starts the server. It connects to its peers in the background, unless {@link #waitForCluster} is set.
     *
     * @return the store or state machine; closing it stops the server
     * @throws QuorateException if the directory or the port is in use, or a setting is wrong
     */
    public abstract N open();

    /**
     * Lists all servers of the cluster, including this one. The default is a single server.
     *
     * @param addresses {@code host:port} by server name
     * @return this object
     */
    public B servers(Map<String, String> addresses) {
        Args.given(addresses, "addresses");
        return set("servers", Map.copyOf(addresses));
    }

    /**
     * Sets the data directory, by default {@code data/NAME}. Servers cannot share one.
     *
     * @param directory created if missing
     * @return this object
     */
    public B directory(Path directory) {
        Args.given(directory, "directory");
        return set("log-directory", directory.toString());
    }

    /**
     * Enables TLS between servers, which is required beyond loopback.
     *
     * @param certificate this server's certificate, in PEM format
     * @param key its private key, in PEM format
     * @param authority the certificate of the cluster's CA, in PEM format
     * @return this object
     */
    public B tls(Path certificate, Path key, Path authority) {
        Args.given(certificate, "certificate");
        Args.given(key, "key");
        Args.given(authority, "authority");
        return set("tls", Clj.map("cert", certificate.toString(), "key", key.toString(), "ca", authority.toString()));
    }

    /**
     * Joins an existing cluster and never bootstraps a new one.
     *
     * @return this object
     */
    public B join() {
        return set("join?", true);
    }

    /**
     * Makes {@link #open} block until the cluster has a quorum and this server has caught up. Otherwise the first calls
     * time out if the other servers start much later.
     *
     * @param time after which {@code open} stops the server and fails with {@link QuorateException.Reason#UNAVAILABLE}
     * @return this object
     */
    public B waitForCluster(Duration time) {
        Args.given(time, "time");
        startupWait = Duration.ofMillis(Args.requestMillis(time));
        return self();
    }

    /**
     * Joins an existing cluster as a read replica: a member that never votes, leaves when it is closed, and is removed
     * if it stays unreachable. {@link #servers} must list it and at least one member.
     *
     * @return this object
     */
    public B readReplica() {
        return set("read-replica?", true);
    }

    /**
     * Sets how long this {@link #readReplica} may be unreachable before it is removed. It rejoins by itself.
     *
     * @param ttl at least a second; defaults to a minute
     * @return this object
     */
    public B readReplicaTtl(Duration ttl) {
        Args.given(ttl, "ttl");
        return set("read-replica-ttl-ms", Args.positiveMillis(ttl));
    }

    /**
     * Retains this server's history, so that {@code quorate export --at} can show the keys as they were. The history is
     * dropped early if the disk runs short. A partitioned store retains none.
     *
     * @param time for how long; by default none is retained
     * @return this object
     */
    public B historyRetention(Duration time) {
        Args.given(time, "time");
        return set("history-retention-ms", time.isZero() ? 0L : Args.positiveMillis(time));
    }

    /**
     * Names the zone of this server, such as its data centre. Once every voter has one, the replicas of partitions are
     * spread over zones. See {@link Cluster#zones}.
     *
     * @param name without spaces
     * @return this object
     */
    public B zone(String name) {
        Args.given(name, "name");
        return set("zone", name);
    }

    /**
     * Sets the free disk space to keep for deletes. When no majority of the servers has more, writes that add data
     * fail with the {@link QuorateException#code code} {@code :raft/no-space}. The default is 64 MiB.
     *
     * @param bytes 0 for no reserve
     * @return this object
     */
    public B diskReserveBytes(long bytes) {
        return set("disk-reserve-bytes", Args.atLeast(0, bytes, "bytes"));
    }

    /**
     * Adds enough space to compact the store, twice the size of its data, to the {@link #diskReserveBytes reserve}.
     *
     * @param keep false by default
     * @return this object
     */
    public B compactionReserve(boolean keep) {
        return set("compaction-reserve?", keep);
    }

    /**
     * Limits the keys and values on this server, in all its partitions and groups. Reaching the quota has the same
     * effect as reaching the {@link #diskReserveBytes reserve}. By default there is none.
     *
     * @param bytes at least 1,024
     * @return this object
     */
    public B quotaBytes(long bytes) {
        return set("quota-bytes", Args.atLeast(1024, bytes, "bytes"));
    }

    /**
     * Sets the budget for the native memory of this process, which all its nodes, groups and partitions share. It
     * shrinks their caches and refuses no write. The budget of the node that was started last applies. By default there
     * is none, and each cache has its full size.
     *
     * @param bytes at least 96 MiB
     * @return this object
     */
    public B nativeMemoryBytes(long bytes) {
        return set("native-memory-bytes", Args.atLeast(96 << 20, bytes, "bytes"));
    }

    /**
     * Puts every write that arrives over HTTP or on the client port into the audit log, the logger
     * {@code quorate.audit}. By default it has only administrative and bulk operations, and refusals.
     *
     * @param all whether to log all writes
     * @return this object
     */
    public B auditWrites(boolean all) {
        return set("audit-writes?", all);
    }

    /**
     * Opens the client port, for {@link Quorate#connect}. Beyond loopback it requires {@link #tls} and a token.
     *
     * @param listen {@code host:port}; for port 0, see {@link Cluster#clientAddress}
     * @return this object
     */
    public B clients(String listen) {
        Args.given(listen, "listen");
        return setForClients("listen", listen);
    }

    /**
     * Sets the tokens that the {@link #clients client port} accepts, in addition to those stored in the cluster.
     *
     * @param tokens pass the same to every server
     * @return this object
     */
    public B clientTokens(Token... tokens) {
        Args.given(tokens, "tokens");
        Arrays.stream(tokens).forEach(token -> Args.given(token, "tokens"));
        return setForClients(
                "tokens", Clj.vector(Arrays.stream(tokens).map(Token::asMap).toArray()));
    }

    /**
     * Limits the connections to the {@link #clients client port}.
     *
     * @param connections defaults to 4,096
     * @return this object
     */
    public B maxClients(int connections) {
        return setForClients("max", Args.atLeast(1, connections, "connections"));
    }

    /**
     * Sets the address that clients are told when they {@link ClientOptions#discoverServers discover servers}.
     *
     * @param address {@code host:port}; defaults to that of the {@link #clients client port}, with the host of the Raft
     *     address in place of a wildcard
     * @return this object
     */
    public B advertiseClients(String address) {
        Args.given(address, "address");
        return setForClients("advertise", address);
    }

    private B setForClients(String name, Object value) {
        return set("clients", Clj.with((IPersistentMap) config.valAt(Clj.key("clients"), Clj.map()), name, value));
    }

    /**
     * Sets a numeric configuration key.
     *
     * @param name the key without its colon, such as {@code default-command-timeout}
     * @param value times are in milliseconds, sizes in bytes
     * @return this object
     */
    public B set(String name, long value) {
        Args.given(name, "name");
        return set(name, (Object) value);
    }

    /**
     * Sets a boolean configuration key.
     *
     * @param name the key without its colon, such as {@code insecure}
     * @param value the setting
     * @return this object
     */
    public B set(String name, boolean value) {
        Args.given(name, "name");
        return set(name, (Object) value);
    }

    /**
     * Sets a string or keyword configuration key.
     *
     * @param name the key without its colon, such as {@code listen}
     * @param value the value; a keyword's colon is optional
     * @return this object
     */
    public B set(String name, String value) {
        return set(name, Settings.text(name, value));
    }

    final B set(String name, Object value) {
        config = Clj.with(config, name, value);
        return self();
    }

    /**
     * Handles exceptions from background callbacks such as listeners and workers. The handler also receives a
     * {@link QuorateException} with the reason {@code UNAVAILABLE} when key watches lose contact with the cluster,
     * {@code SESSION_EXPIRED} when ephemeral keys are lost, and {@code LOST} when a lock is lost, or a worker or reader
     * loses ownership. It is also told when a snapshot or migration fails, and, with {@code UNAVAILABLE}, when this
     * server diverges or goes out of service.
     *
     * @param listener the handler; by default exceptions are only logged
     * @return this object
     */
    public B onError(Consumer<Throwable> listener) {
        return set("error-fn", Settings.errorFn(listener));
    }

    /** The settings so far. */
    final IPersistentMap settings() {
        return config;
    }
}
