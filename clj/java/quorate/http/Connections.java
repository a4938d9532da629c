package quorate.http;

import java.net.SocketTimeoutException;
import java.util.Comparator;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.RejectedExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.eclipse.jetty.io.Connection;
import org.eclipse.jetty.io.EndPoint;
import org.eclipse.jetty.io.IdleTimeout;

/**
 * Enforces deadlines and the connection limit. Jetty's idle timeout lets a client trickle bytes forever, yet cuts off
 * one that reads steadily, because a write makes no progress until much of the kernel's send buffer is empty. Jetty's
 * connection limit stops accepting, which lets idle clients lock everyone else out.
 *
 * <p>At the limit, the connections that have waited longest for a request are evicted. At twice the limit, new
 * connections are rejected. Long polls cannot be evicted, so they do not count, and have twice the limit to themselves.
 *
 * <p>Large responses share a memory budget. Beyond it, the clients that have held the most for longest are cut off.
 */
final class Connections implements Connection.Listener {
    /** DRAINING: the response is sent, and the rest of the request body is being discarded. */
    enum Phase { IDLE, HEADERS, HANDLING, SENDING, DRAINING }

    private static final int EVICT_ONE_IN = 16;
    private static final long DRAIN_MS = 2000;
    /** How long a connection may take to send its request before it is evicted, unless another needs its place. */
    private static final long SPARED_MS = 1000;

    private final Limits limits;
    private final Map<Connection, Client> open = new ConcurrentHashMap<>();
    /** Those of the open connections that are in a long poll. */
    private final Set<Connection> polls = ConcurrentHashMap.newKeySet();
    private final long responseBytesMax;
    private final AtomicLong responseBytes = new AtomicLong();
    private volatile boolean closing;

    Connections(Limits limits, long responseBytesMax) {
        this.limits = limits;
        this.responseBytesMax = responseBytesMax;
    }

    /** The state of one connection. */
    final class Client {
        private final Connection connection;
        private Phase phase;
        private long since;
        private long bytesWhenIdle;
        /** Run by every sweep during a long poll. */
        volatile Runnable probe;
        /** The body that the current request has asked for. */
        private volatile CompletableFuture<byte[]> upload;
        private volatile long uploadSince;
        /** The size of the large response that is being sent from memory. */
        private final AtomicLong held = new AtomicLong();
        private volatile long heldSince;

        private Client(Connection connection) {
            this.connection = connection;
            // A TLS handshake counts towards the first request's headers.
            enter(connection.getEndPoint() instanceof EndPoint.Wrapper ? Phase.HEADERS : Phase.IDLE);
        }

        synchronized void enter(Phase next) {
            phase = next;
            since = System.nanoTime();
            if (next == Phase.IDLE) {
                bytesWhenIdle = connection.getBytesIn();
                polls.remove(connection);
            }
        }

        /** Counts this connection as a long poll until its response is sent. Returns false if there are too many. */
        boolean beginLongPoll() {
            synchronized (polls) {
                if (polls.size() >= 2 * limits.connections()) {
                    return polls.contains(connection);
                }
                polls.add(connection);
            }
            // Checked after adding, so either this call or onClosed removes it.
            if (!open.containsKey(connection)) {
                polls.remove(connection);
            }
            return true;
        }

        /** Counts a response against the budget until {@link #releaseResponse}. */
        void holdResponse(long bytes) {
            heldSince = System.nanoTime();
            responseBytes.addAndGet(bytes - held.getAndSet(bytes));
            while (responseBytes.get() > responseBytesMax) {
                long now = System.nanoTime();
                Client slowest = open.values().stream()
                    .filter(other -> other != this && other.held.get() > 0)
                    .max(Comparator.comparingDouble(other -> (double) other.held.get() * (now - other.heldSince)))
                    .orElse(null);
                if (slowest == null) {
                    return;
                }
                slowest.close();
            }
        }

        void releaseResponse() {
            responseBytes.addAndGet(-held.getAndSet(0));
        }

        private synchronized boolean awaitsRequest() {
            return phase == Phase.IDLE || phase == Phase.HEADERS;
        }

        private synchronized long since() {
            return since;
        }

        private synchronized boolean overdue() {
            if (phase == Phase.IDLE && connection.getBytesIn() != bytesWhenIdle) {
                enter(Phase.HEADERS);
            }
            long elapsed = msSince(since);
            return switch (phase) {
                case IDLE -> elapsed > limits.idleMs();
                case HEADERS -> elapsed > limits.headerMs() || stalled(since);
                case HANDLING -> false; // the handler times out bodies and commands
                case SENDING -> elapsed > limits.sendMs();
                case DRAINING -> elapsed > DRAIN_MS;
            };
        }

        /** Whether the socket has had no traffic for the idle timeout, not counting the time before {@code start}. */
        private boolean stalled(long start) {
            return Math.min(msSince(start), ((IdleTimeout) socket()).getIdleFor()) > limits.idleMs();
        }

        /** Fails {@code body} if the client stalls or the server stops. Null ends that. */
        void awaitUpload(CompletableFuture<byte[]> body) {
            if (body != null) {
                uploadSince = System.nanoTime();
            }
            upload = body;
        }

        private void failStalledUpload() {
            CompletableFuture<byte[]> pending = upload;
            if (pending != null && !pending.isDone() && stalled(uploadSince)) {
                pending.completeExceptionally(new SocketTimeoutException(
                    "The upload stalled for " + limits.idleMs() / 1000.0 + " seconds. Send the body without pauses, "
                    + "or raise the server's HTTP_IDLE_MS (:idle-ms)."));
            }
        }

        boolean serverIsStopping() {
            return closing;
        }

        /** Returns false if the connection has been evicted. */
        synchronized boolean beginRequest() {
            enter(Phase.HANDLING);
            return open.containsKey(connection);
        }

        private void closeIfIdle(long forMs) {
            synchronized (this) {
                if (!awaitsRequest() || msSince(since) < forMs) {
                    return;
                }
                open.remove(connection);
            }
            close();
        }

        /** Lets the handler of an unfinished upload respond before the connection is closed. */
        private void rejectUpload() {
            CompletableFuture<byte[]> pending = upload;
            if (pending != null) {
                pending.completeExceptionally(new RejectedExecutionException());
            }
        }

        private void close() {
            onClosed(connection);
            // A TLS shutdown would wait for the client.
            socket().close();
        }

        private EndPoint socket() {
            EndPoint end = connection.getEndPoint();
            return end instanceof EndPoint.Wrapper tls ? tls.unwrap() : end;
        }
    }

    private static long msSince(long nanoTime) {
        return TimeUnit.NANOSECONDS.toMillis(System.nanoTime() - nanoTime);
    }

    /** Null if the connection has been closed. */
    Client of(Connection connection) {
        return open.get(connection);
    }

    @Override
    public synchronized void onOpened(Connection connection) {
        if (full()) {
            evict(counted() - limits.connections(), SPARED_MS);
        }
        if (full()) {
            evict(counted() - 2 * limits.connections() + 1, 0);
        }
        Client client = new Client(connection);
        if (full()) {
            client.close();
        } else {
            open.put(connection, client);
        }
    }

    @Override
    public void onClosed(Connection connection) {
        Client client = open.remove(connection);
        polls.remove(connection);
        if (client != null) {
            client.releaseResponse();
        }
    }

    private int counted() {
        return open.size() - polls.size();
    }

    private boolean full() {
        return counted() >= 2 * limits.connections();
    }

    /** Closes overdue and surplus connections. Called several times a second. */
    void sweep() {
        for (Client client : open.values()) {
            Runnable probe = client.probe;
            if (client.overdue()) {
                client.close();
            } else if (probe != null) {
                probe.run();
            } else {
                client.failStalledUpload();
            }
        }
        evict(counted() - limits.connections(), SPARED_MS);
    }

    /** Closes {@code surplus} connections, or a few more, that have waited at least {@code idleMs} for a request. */
    private void evict(int surplus, long idleMs) {
        record Candidate(Client client, long since) { }
        if (surplus >= 0) {
            open.values().stream()
                .filter(Client::awaitsRequest)
                .map(client -> new Candidate(client, client.since()))
                .sorted(Comparator.comparingLong(Candidate::since))
                .limit(Math.max(surplus, Math.max(1, limits.connections() / EVICT_ONE_IN)))
                .forEach(candidate -> candidate.client().closeIfIdle(idleMs));
        }
    }

    /**
     * Closes each connection once it has been idle for a fifth of {@code graceMs}, and all after {@code graceMs}.
     * Closing a busy client's connection between two requests would race with the next one. That request is answered
     * with {@code Connection: close} instead.
     */
    void close(long graceMs) throws InterruptedException {
        closing = true;
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(graceMs);
        try {
            while (!open.isEmpty() && System.nanoTime() < deadline) {
                open.values().forEach(client -> client.closeIfIdle(graceMs / 5));
                Thread.sleep(10);
            }
        } finally {
            open.values().forEach(Client::rejectUpload);
            open.values().forEach(Client::close);
        }
    }
}
