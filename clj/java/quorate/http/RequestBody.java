package quorate.http;

import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntPredicate;
import org.eclipse.jetty.io.Content;
import org.eclipse.jetty.server.Request;

/** Reads a request body without blocking. Thread-safe, because a timeout can respond while a read is pending. */
final class RequestBody {
    private static final byte[] EMPTY = {};
    private static final int SMALL_BYTES = 4096;
    /** Bounds the time for which the lock is held, and what is skipped before a response. */
    private static final int CHUNKS_PER_TURN = 16;

    private final Request request;
    private final long declared;
    private byte[] bytes = EMPTY;
    private int length;
    /** Decides whether to keep n more bytes; null while input is discarded. */
    private IntPredicate budget;
    private CompletableFuture<byte[]> reader;
    private Runnable afterDrain;
    private boolean demanding;
    private boolean ended;
    private Throwable failure;

    RequestBody(Request request) {
        this.request = request;
        declared = request.getLength();
    }

    /** The whole body if it is small and has already arrived, otherwise null. */
    synchronized byte[] ifSmall() {
        if (declared < 0 || declared > SMALL_BYTES) {
            return null;
        }
        budget = n -> true;
        readAvailable();
        return ended && failure == null ? bytes : null;
    }

    /** A future of the body. It completes early, with an empty array, once {@code allowed} refuses more bytes. */
    CompletableFuture<byte[]> read(IntPredicate allowed) {
        CompletableFuture<byte[]> result = new CompletableFuture<>();
        synchronized (this) {
            reader = result;
            budget = length == 0 || allowed.test(length) ? allowed : null;
        }
        advance(false);
        return result;
    }

    /** Discards what has arrived. Returns true if that was the whole body, so that the connection can be reused. */
    synchronized boolean skip() {
        budget = null;
        bytes = EMPTY;
        length = 0;
        readAvailable();
        return ended && failure == null;
    }

    /** After {@link #skip}: discards the rest as it arrives, then calls {@code done}. */
    void drain(Runnable done) {
        synchronized (this) {
            reader = null;
            afterDrain = done;
        }
        advance(false);
    }

    private void advance(boolean demanded) {
        Runnable next;
        synchronized (this) {
            demanding &= !demanded;
            readAvailable();
            next = nextStep();
        }
        next.run();
    }

    /** What to do once the lock is released. */
    private Runnable nextStep() {
        CompletableFuture<byte[]> waiting = reader;
        Throwable cause = failure;
        if (waiting != null && (ended || budget == null)) {
            reader = null;
            byte[] whole = budget == null ? EMPTY : length == bytes.length ? bytes : Arrays.copyOf(bytes, length);
            bytes = EMPTY;
            return cause == null ? () -> waiting.complete(whole) : () -> waiting.completeExceptionally(cause);
        }
        if (afterDrain != null && ended) {
            Runnable done = afterDrain;
            afterDrain = null;
            return done;
        }
        if (!demanding && (waiting != null || afterDrain != null)) {
            demanding = true;
            return () -> request.demand(() -> advance(true));
        }
        return () -> { };
    }

    private void readAvailable() {
        for (int i = 0; i < CHUNKS_PER_TURN && !ended && !demanding; i++) {
            Content.Chunk chunk = request.read();
            if (chunk == null) {
                return;
            }
            try {
                ended = chunk.isLast() || Content.Chunk.isFailure(chunk);
                if (Content.Chunk.isFailure(chunk)) {
                    failure = chunk.getFailure();
                } else if (budget != null && chunk.hasRemaining()) {
                    keep(chunk);
                }
            } catch (OutOfMemoryError e) {
                failure = e;
                budget = null;
            } finally {
                chunk.release();
            }
            if (ended && failure == null) {
                confirmEnd();
            }
        }
    }

    /**
     * If the input ends between a chunk's data and its LF, Jetty 12.1 returns an ordinary last chunk and keeps the
     * failure for the next read ({@code HttpParser.parseNext}, state {@code CHUNK_END}).
     */
    private void confirmEnd() {
        Content.Chunk next = request.read();
        if (next != null) {
            failure = next.getFailure();
            next.release();
        }
    }

    private void keep(Content.Chunk chunk) {
        int n = chunk.remaining();
        if (!budget.test(n)) {
            budget = null;
            return;
        }
        if (length + n > bytes.length) {
            // Memory follows the bytes received, not the length that a client claims.
            long doubled = Math.max(length + n, 2L * bytes.length);
            bytes = Arrays.copyOf(bytes, (int) (declared < 0 ? doubled : Math.min(doubled, declared)));
        }
        length += chunk.get(bytes, length, n);
    }
}
