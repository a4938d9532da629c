package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import java.nio.file.Path;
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

    ServerOptions(String name) {
        config = Clj.map("this-server", name, "servers", List.of(name), "log-directory", "data/" + name);
    }

    abstract B self();

    /** Checks and completes the settings. */
    abstract IPersistentMap config();

    /** Wraps a node that was started with {@link #config}. */
    abstract N started(Object node);

    /**
     * Starts the server. It connects to its peers in the background, and calls wait until it has.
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
     * @param value the value; keywords include their colon, as in {@code ":debug"}
     * @return this object
     */
    public B set(String name, String value) {
        Args.given(name, "name");
        Args.given(value, "value");
        return set(name, value.matches(":[a-z].*") ? Keyword.intern(value.substring(1)) : value);
    }

    final B set(String name, Object value) {
        config = Clj.with(config, name, value);
        return self();
    }

    /**
     * Handles exceptions from background callbacks such as listeners and workers. The handler also receives a
     * {@link QuorateException} with the reason {@code UNAVAILABLE} when key watches lose contact with the cluster,
     * {@code SESSION_EXPIRED} when ephemeral keys are lost, and {@code LOST} when a worker or reader loses ownership.
     *
     * @param listener the handler; by default exceptions are only logged
     * @return this object
     */
    public B onError(Consumer<Throwable> listener) {
        Args.given(listener, "listener");
        return set("error-fn", Clj.fn(report -> {
            Throwable error = Clj.get(report, "error");
            listener.accept(error instanceof ExceptionInfo ? QuorateException.reported(report) : error);
            return null;
        }));
    }

    /** The settings so far. */
    final IPersistentMap settings() {
        return config;
    }
}
