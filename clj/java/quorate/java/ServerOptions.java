package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.function.Consumer;

/**
 * How to start this program's server: the settings that key-value stores and replicated states share.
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

    /** What Java sees of a node that Clojure has started with {@link #config}. */
    abstract N started(Object node);

    /**
     * Starts the server. It finds the others by itself; until then, calls wait.
     *
     * @return what was started; closing it closes the server
     * @throws QuorateException if the directory or the port is in use, or a setting is wrong
     */
    public abstract N open();

    /**
     * All servers of the cluster, this one included. Without it, this server is alone.
     *
     * @param addresses from names to {@code host:port}
     * @return this
     */
    public B servers(Map<String, String> addresses) {
        Args.given(addresses, "addresses");
        return set("servers", Map.copyOf(addresses));
    }

    /**
     * Where this server keeps its data; {@code data/NAME} without it. Each server needs a directory of its own.
     *
     * @param directory is created when it does not exist
     * @return this
     */
    public B directory(Path directory) {
        Args.given(directory, "directory");
        return set("log-directory", directory.toString());
    }

    /**
     * Encrypts the traffic between the servers, which other machines need.
     *
     * @param certificate of this server, a PEM file
     * @param key of the certificate, a PEM file
     * @param authority that has signed all servers' certificates, a PEM file
     * @return this
     */
    public B tls(Path certificate, Path key, Path authority) {
        Args.given(certificate, "certificate");
        Args.given(key, "key");
        Args.given(authority, "authority");
        return set("tls", Clj.map("cert", certificate.toString(), "key", key.toString(), "ca", authority.toString()));
    }

    /**
     * Only joins a cluster, and never founds one.
     *
     * @return this
     */
    public B join() {
        return set("join?", true);
    }

    /**
     * Any other setting that is a number.
     *
     * @param name as the manual's page on configuration has it, without the colon, such as {@code default-command-timeout}
     * @param value times are in milliseconds, sizes in bytes
     * @return this
     */
    public B set(String name, long value) {
        Args.given(name, "name");
        return set(name, (Object) value);
    }

    /**
     * Any other setting that is true or false.
     *
     * @param name as the manual's page on configuration has it, without the colon, such as {@code insecure}
     * @param value the setting
     * @return this
     */
    public B set(String name, boolean value) {
        Args.given(name, "name");
        return set(name, (Object) value);
    }

    /**
     * Any other setting that is a text, or a keyword.
     *
     * @param name as the manual's page on configuration has it, without the colon, such as {@code listen}
     * @param value the text; for a keyword, such as the {@code log-level}, with its colon: {@code ":debug"}
     * @return this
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
     * Gets what this program's own functions throw where nobody waits for them: listeners, workers. Also gets a
     * {@link QuorateException} with the reason {@code UNAVAILABLE} when watches of keys are cut off from the cluster.
     *
     * @param listener gets the exception; without one they only go to the log
     * @return this
     */
    public B onError(Consumer<Throwable> listener) {
        Args.given(listener, "listener");
        return set("error-fn", Clj.fn(report -> {
            Throwable error = Clj.get(report, "error");
            listener.accept(error instanceof ExceptionInfo ? QuorateException.of(error) : error);
            return null;
        }));
    }

    /** The settings so far. */
    final IPersistentMap settings() {
        return config;
    }
}
