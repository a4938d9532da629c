package quorate.http;

import clojure.lang.IFn;
import java.io.IOException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import javax.net.ssl.SSLContext;
import org.eclipse.jetty.http.HttpCompliance;
import org.eclipse.jetty.http.UriCompliance;
import org.eclipse.jetty.io.ManagedSelector;
import org.eclipse.jetty.io.SelectorManager;
import org.eclipse.jetty.server.ConnectionFactory;
import org.eclipse.jetty.server.HttpConfiguration;
import org.eclipse.jetty.server.HttpConnectionFactory;
import org.eclipse.jetty.server.Server;
import org.eclipse.jetty.server.ServerConnector;
import org.eclipse.jetty.server.SslConnectionFactory;
import org.eclipse.jetty.util.ssl.SslContextFactory;
import org.eclipse.jetty.util.thread.QueuedThreadPool;
import org.eclipse.jetty.util.thread.ScheduledExecutorScheduler;
import org.eclipse.jetty.util.thread.Scheduler;

/** Jetty, configured for {@code quorate.ring.http.server}. Not a public API. */
public final class JettyServer {
    private static final int CORES = Runtime.getRuntime().availableProcessors();
    private static final int SELECTORS = CORES < 4 ? 1 : 2;
    /** Handlers never block, so more threads would only add context switches. */
    private static final int WORKERS = Math.max(2, Math.min(CORES, 8));
    private static final int BACKLOG = 1024;

    private final Server server;
    private final ServerConnector connector;
    private final Connections connections;
    private final SslContextFactory.Server tls = new SslContextFactory.Server();
    private final CompletableFuture<Throwable> ended = new CompletableFuture<>();

    /** A server that is not started yet. {@code context} is null for plain HTTP. */
    public JettyServer(IFn handler, Limits limits, long responseBytesMax, SSLContext context) {
        int size = 1 + SELECTORS + WORKERS;
        QueuedThreadPool threads = new QueuedThreadPool(size, size);
        threads.setName("quorate-http");
        threads.setDaemon(true);
        threads.setReservedThreads(0);
        server = new Server(threads, new ScheduledExecutorScheduler("quorate-http-timeouts", true), null);
        connections = new Connections(limits, responseBytesMax);
        HttpConnectionFactory http = new HttpConnectionFactory(configuration(limits));
        http.addEventListener(connections);
        connector = context == null ? new SupervisedConnector(http) : new SupervisedConnector(secure(context), http);
        // Connections enforces it, and knows when the server is waiting for the client.
        connector.setIdleTimeout(0);
        connector.setAcceptQueueSize(BACKLOG);
        server.addConnector(connector);
        server.setHandler(new RingAdapter(handler, connections));
        server.setErrorHandler(new ProtocolErrors(limits));
    }

    private static HttpConfiguration configuration(Limits limits) {
        HttpConfiguration http = new HttpConfiguration();
        http.setSendServerVersion(false);
        http.setRequestHeaderSize(limits.headerBytes());
        // Location and Content-Location repeat a part of the request's path, which escaping can triple.
        http.setMaxResponseHeaderSize(6 * limits.headerBytes() + 65536);
        // The cache is large, per connection, and ignores the case of tokens.
        http.setHeaderCacheSize(0);
        http.setHttpCompliance(HttpCompliance.RFC9110);
        // Paths are keys, not files: routing and access control decode the same raw path and never normalize it.
        http.setUriCompliance(UriCompliance.UNSAFE);
        return http;
    }

    private SslConnectionFactory secure(SSLContext context) {
        tls.setSslContext(context);
        tls.addExcludeCipherSuites("^.*_CBC_.*$", "^TLS_ECDH_.*$");
        SslConnectionFactory factory = new SslConnectionFactory(tls, "HTTP/1.1");
        // It would reject a proxy's Host header. The handler has its own check.
        factory.setEnsureSecureRequestCustomizer(false);
        return factory;
    }

    /** Starts listening and returns the port. */
    public int start(String host, int port) throws Exception {
        connector.setHost(host);
        connector.setPort(port);
        server.start();
        return connector.getLocalPort();
    }

    /** Uses this certificate for new connections. */
    public void reload(SSLContext context) throws Exception {
        tls.reload(factory -> factory.setSslContext(context));
    }

    /** Enforces the limits; call it several times a second. */
    public void sweep() {
        connections.sweep();
    }

    /** Completes with the cause if the server can no longer serve, or with null when it is stopped. */
    public CompletableFuture<Throwable> ended() {
        return ended;
    }

    /**
     * Gives running requests {@code graceMs} to finish, then closes their connections. Jetty's graceful stop would
     * respond with 503, after which an EventSource never reconnects.
     */
    public void stop(long graceMs) throws Exception {
        ended.complete(null);
        // An interrupt would abort the stop halfway and leak the selectors.
        boolean interrupted = Thread.interrupted();
        try {
            // Not shutdown(): it closes a connection unannounced if its response has just been committed.
            connector.close();
            connections.close(graceMs);
        } catch (InterruptedException e) {
            interrupted = true;
        } finally {
            server.stop();
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }

    /** Jetty retries a failed accept, but only logs the loss of its acceptor or of a selector. */
    private final class SupervisedConnector extends ServerConnector {
        SupervisedConnector(ConnectionFactory... factories) {
            super(server, 1, SELECTORS, factories);
        }

        @Override
        public void accept(int acceptor) throws IOException {
            if (!isOpen()) {
                throw new IOException("The listening socket was closed");
            }
            super.accept(acceptor);
        }

        @Override
        protected boolean handleAcceptFailure(Throwable cause) {
            boolean retry = false;
            try {
                retry = isOpen() && super.handleAcceptFailure(cause);
                return retry;
            } finally {
                if (!retry) {
                    ended.complete(cause);
                }
            }
        }

        @Override
        protected SelectorManager newSelectorManager(Executor executor, Scheduler scheduler, int selectors) {
            return new ServerConnectorManager(executor, scheduler, selectors) {
                @Override
                protected ManagedSelector newSelector(int id) {
                    return new ManagedSelector(this, id) {
                        @Override
                        protected void onSelectFailed(Throwable cause) {
                            ended.complete(cause);
                        }
                    };
                }
            };
        }
    }
}
