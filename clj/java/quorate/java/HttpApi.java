package quorate.java;

import clojure.lang.IPersistentMap;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;

/**
 * Serves the HTTP API and the console from an embedded node, so that the {@code quorate} command can manage it.
 * Requires the {@code quorate-server} artifact. The server stops when it, or its node, is closed.
 * Its threads are daemons, so it does not keep the JVM alive.
 */
public final class HttpApi implements AutoCloseable {
    private final Object server;

    private HttpApi(Object server) {
        this.server = server;
    }

    /**
     * Configures a server with all routes.
     *
     * @param store an open store
     * @return a builder
     */
    public static Builder of(KvStore store) {
        Args.given(store, "store");
        return new Builder(store.store);
    }

    /**
     * Configures a server with the operational routes: health, status, metrics, membership and backups.
     *
     * @param state an open replicated state
     * @return a builder
     */
    public static Builder of(ReplicatedState<?, ?, ?> state) {
        Args.given(state, "state");
        return new Builder(state.node);
    }

    /** {@return the port that the server listens on} */
    public int port() {
        return (int) Clj.number(server, "port");
    }

    /** {@return the URL advertised to the other members} */
    public URI url() {
        return URI.create(Clj.text(server, "url"));
    }

    /** Stops the server and leaves the node running. Idempotent. */
    @Override
    public void close() {
        Clj.close(server);
    }

    /** A server's settings. By default it serves plain HTTP on loopback only. */
    public static final class Builder {
        private final Object node;
        private IPersistentMap options = Clj.map();
        private IPersistentMap limits = Clj.map();

        private Builder(Object node) {
            this.node = node;
        }

        private Builder set(String name, Object value) {
            Args.given(value, name);
            options = Clj.with(options, name, value);
            return this;
        }

        /**
         * Sets the address at which others reach this server.
         *
         * @param host anything but loopback requires {@link #tls} or {@link #insecure}
         * @return this
         */
        public Builder host(String host) {
            return set("host", host);
        }

        /**
         * Sets the address to bind, if it differs from the host.
         *
         * @param address such as {@code 0.0.0.0}
         * @return this
         */
        public Builder listen(String address) {
            return set("listen", address);
        }

        /**
         * Serves all routes under a path.
         *
         * @param prefix such as {@code /quorate}
         * @return this
         */
        public Builder prefix(String prefix) {
            return set("prefix", prefix);
        }

        /**
         * Advertises another URL, such as a proxy's.
         *
         * @param url including any prefix
         * @return this
         */
        public Builder url(URI url) {
            Args.given(url, "url");
            return set("url", url.toString());
        }

        /**
         * Serves HTTPS. Replaced files are reloaded.
         *
         * @param certificate a PEM file
         * @param key its private key, a PKCS#8 PEM file
         * @param authority the CA that signed the other members' certificates, a PEM file
         * @return this
         */
        public Builder tls(Path certificate, Path key, Path authority) {
            Args.given(certificate, "certificate");
            Args.given(key, "key");
            Args.given(authority, "authority");
            return set("tls",
                Clj.map("cert", certificate.toString(), "key", key.toString(), "ca", authority.toString()));
        }

        /**
         * Adds an admin token for this server, and turns off anonymous access.
         *
         * @param token at least 16 characters
         * @return this
         */
        public Builder adminToken(String token) {
            return set("admin-token", token);
        }

        /**
         * Accepts more names in the {@code Host} header of anonymous requests.
         *
         * @param hosts each {@code host} or {@code host:port}
         * @return this
         */
        public Builder allowedHosts(String... hosts) {
            Args.given(hosts, "hosts");
            return set("allowed-hosts", List.of(hosts));
        }

        /**
         * Sets whether anonymous loopback clients are admitted while no tokens exist.
         *
         * @param allow true by default
         * @return this
         */
        public Builder allowLocal(boolean allow) {
            return set("allow-local?", allow);
        }

        /**
         * Allows plain HTTP beyond loopback, and anonymous remote clients while no tokens exist.
         *
         * @return this
         */
        public Builder insecure() {
            return set("insecure?", true);
        }

        /**
         * Needs no quorum to confirm that no tokens exist. Only for clusters that never use them.
         *
         * @return this
         */
        public Builder assumeNoTokens() {
            return set("assume-no-tokens?", true);
        }

        /**
         * Limits how long a request waits for the cluster.
         *
         * @param timeout the node's command timeout by default
         * @return this
         */
        public Builder timeout(Duration timeout) {
            return set("timeout-ms", Args.positiveMillis(timeout));
        }

        /**
         * Changes one of the HTTP limits.
         *
         * @param name its key in the manual, without the colon, such as {@code connections-max}
         * @param value a count, bytes or milliseconds
         * @return this
         */
        public Builder limit(String name, long value) {
            Args.given(name, "name");
            limits = Clj.with(limits, name, value);
            return this;
        }

        /**
         * Starts the server.
         *
         * @param port 0 picks a free one
         * @return the running server
         * @throws QuorateException if a setting is invalid, the port is in use, or the node is closed
         */
        public HttpApi serve(int port) {
            IPersistentMap all = Clj.with(options, "port", port, "limits", limits);
            return new HttpApi(Clj.call(() -> Clj.function("quorate.ring", "serve").invoke(node, all)));
        }
    }
}
