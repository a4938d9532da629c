package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.nio.file.Path;
import java.time.Duration;
import java.util.function.Consumer;
import java.util.function.Supplier;

/** Configures a client, which has no disk, port or vote and fails over by itself. See {@link Quorate#connect}. */
public final class ClientOptions {
    private final IFn connectStore;
    private final IFn connectState;
    private IPersistentMap config;

    ClientOptions(IPersistentMap config, IFn connectStore, IFn connectState) {
        this.config = config;
        this.connectStore = connectStore;
        this.connectState = connectState;
    }

    private ClientOptions with(String name, Object value) {
        Args.given(name, "name");
        config = Clj.with(config, name, value);
        return this;
    }

    /**
     * Authenticates with a token. A cluster without tokens serves only loopback clients.
     *
     * @param secret from {@code quorate token}, or that of a {@link Token}
     * @return this object
     */
    public ClientOptions token(String secret) {
        Args.given(secret, "secret");
        return with("token", secret);
    }

    /**
     * Authenticates with a token that may change. The client asks for it when it connects and after a server has denied
     * one, and keeps its locks across a rotation. Failures go to {@link #onError}, and are retried.
     *
     * @param secret returns the current token; it must be thread-safe, since a slow call is repeated on another thread
     * @return this object
     */
    public ClientOptions tokenSupplier(Supplier<String> secret) {
        Args.given(secret, "secret");
        return with("token", secret);
    }

    /**
     * Like {@link #tokenSupplier}, with a token that is read from a file.
     *
     * @param file contains the token; whitespace around it is ignored
     * @return this object
     */
    public ClientOptions tokenFile(Path file) {
        Args.given(file, "file");
        return with("token-file", file.toString());
    }

    /**
     * Also fails over to the addresses that the cluster's current servers advertise, so that the client survives the
     * replacement of all configured ones.
     *
     * @return this object
     * @see ServerOptions#advertiseClients
     */
    public ClientOptions discoverServers() {
        return with("discover?", true);
    }

    /**
     * Continues with a cluster that was restored or recovered from this one's data, instead of failing. All handles
     * keep working. Caches are reloaded, watches are told of a gap, pending writes fail, and locks, jobs and ephemeral
     * keys are lost. {@link #onError} is told.
     *
     * @return this object
     */
    public ClientOptions rejoin() {
        return with("rejoin?", true);
    }

    /**
     * Enables TLS, which is required beyond loopback. A client needs no certificate of its own.
     *
     * @param authority the certificate of the cluster's CA, in PEM format
     * @return this object
     */
    public ClientOptions trust(Path authority) {
        Args.given(authority, "authority");
        return with("tls", Clj.map("ca", authority.toString()));
    }

    /**
     * Sets how long opening waits for the cluster. Raise it if this process may start first. A wrong token or
     * certificate fails at once.
     *
     * @param time defaults to ten seconds
     * @return this object
     */
    public ClientOptions connectTimeout(Duration time) {
        Args.given(time, "time");
        return with("connect-timeout-ms", Args.requestMillis(time));
    }

    /**
     * Names this process in {@link KvStore#members} and as the holder of locks.
     *
     * @param name defaults to {@code client-} and a random suffix
     * @return this object
     */
    public ClientOptions name(String name) {
        Args.given(name, "name");
        return with("this-server", name);
    }

    /**
     * Connects to a named Raft group instead of the servers' main store or state machine.
     *
     * @param name the group's name
     * @return this object
     */
    public ClientOptions group(String name) {
        Args.given(name, "name");
        return with("group", name);
    }

    /**
     * Handles background failures, like {@link ServerOptions#onError}.
     *
     * @param listener the handler; by default exceptions are only logged
     * @return this object
     */
    public ClientOptions onError(Consumer<Throwable> listener) {
        return with("error-fn", Settings.errorFn(listener));
    }

    /**
     * Makes shared data throw {@link QuorateException} once this client has failed permanently, because its token was
     * revoked or the cluster was restored. This is the default; with {@code set("throw-when-failed?", false)}, reads
     * keep returning the last cached values. An outage is not a failure; see {@link View#staleness} for that.
     *
     * @return this object
     */
    public ClientOptions throwWhenFailed() {
        return with("throw-when-failed?", true);
    }

    /**
     * Sets a numeric configuration key.
     *
     * @param name the key without its colon, such as {@code default-command-timeout}
     * @param value times are in milliseconds
     * @return this object
     */
    public ClientOptions set(String name, long value) {
        return with(name, value);
    }

    /**
     * Sets a boolean configuration key.
     *
     * @param name the key without its colon, such as {@code insecure}
     * @param value the setting
     * @return this object
     */
    public ClientOptions set(String name, boolean value) {
        return with(name, value);
    }

    /**
     * Sets a string or keyword configuration key.
     *
     * @param name the key without its colon, such as {@code log-level}
     * @param value the value; a keyword's colon is optional
     * @return this object
     */
    public ClientOptions set(String name, String value) {
        return with(name, Settings.text(name, value));
    }

    /**
     * Connects to a key-value store, blocking until a server with a quorum accepts.
     *
     * @return the store; closing it releases this client's locks, jobs and ephemeral keys
     * @throws QuorateException with the reason {@code DENIED} for a wrong token, {@code REFUSED} for a wrong port or
     *     certificate, or {@code UNAVAILABLE} after the {@link #connectTimeout}
     */
    public KvStore open() {
        return new KvStore(Clj.call(() -> connectStore.invoke(config)));
    }

    /**
     * Connects to a replicated state machine. Blocks and throws like {@link #open}. For a Clojure reducer, use
     * {@link Codec#edn} or {@link Codec#record}.
     *
     * @param commands the servers' command codec
     * @param results the codec that they passed to {@link ReplicatedState.Builder#results}
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return the client, which the caller must close
     */
    public <C, R> StateClient<C, R> openState(Codec<C> commands, Codec<R> results) {
        Args.given(commands, "commands");
        Args.given(results, "results");
        return new StateClient<>(new Commands<>(Clj.call(() -> connectState.invoke(config)), commands, results));
    }
}
