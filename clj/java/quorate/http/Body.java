package quorate.http;

import clojure.lang.IFn;
import clojure.lang.RT;
import java.io.ByteArrayOutputStream;
import java.io.EOFException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ReadableByteChannel;
import java.util.Arrays;
import java.util.concurrent.CompletableFuture;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.impl.BasicHttpTransportMetrics;
import org.apache.hc.core5.http.impl.nio.ChunkDecoder;
import org.apache.hc.core5.http.nio.SessionInputBuffer;

/** The body of a request. Only the I/O thread of the connection reads it; any thread may ask for it, once. */
final class Body {
    private static final byte[] NOTHING = {};
    private static final int PIECE_BYTES = 16384;
    /** For the lines between chunks, and the headers after them. */
    private static final Http1Config LINES = Http1Config.custom().setMaxLineLength(8192).setMaxHeaderCount(100).build();

    private final SessionInputBuffer input;
    private final ChunkDecoder chunks;
    private long left;
    private boolean ended;
    private byte[] first = NOTHING;
    private ByteArrayOutputStream more;
    private IFn taken;
    /** Set last when somebody asks. */
    private volatile CompletableFuture<byte[]> wanted;
    /** Whether all of it was read, or there is none. */
    private volatile boolean complete;

    /** A body of {@code length} bytes, or in chunks for -1, that follows in {@code input}. */
    Body(SessionInputBuffer input, long length) {
        this.input = input;
        left = length;
        complete = length == 0;
        chunks = length < 0 ? new ChunkDecoder(new Nothing(), input, LINES, new BasicHttpTransportMetrics()) : null;
    }

    boolean complete() {
        return complete;
    }

    /** Reads and returns all of it if it has a length, of at most {@code most} bytes, and has arrived; null otherwise. */
    byte[] arrived(int most) {
        if (chunks != null || Math.min(most, input.length()) < left) {
            return null;
        }
        if (!complete) {
            first = nextOfLength();
        }
        return first;
    }

    /** A future of the body. {@code taken} decides for each number of bytes whether to keep them; when it refuses, the future completes early. */
    CompletableFuture<byte[]> ask(IFn taken) {
        if (complete) {
            return CompletableFuture.completedFuture(first.length == 0 || RT.booleanCast(taken.invoke(first.length)) ? first : NOTHING);
        }
        this.taken = taken;
        CompletableFuture<byte[]> asked = new CompletableFuture<>();
        wanted = asked;
        return asked;
    }

    /** Reads what has arrived, if somebody wants it. {@code ended}: nothing more will come. */
    void advance(boolean ended) {
        CompletableFuture<byte[]> asked = wanted;
        if (asked == null || asked.isDone()) {
            return;
        }
        this.ended = ended;
        try {
            for (byte[] piece = next(); piece != null; piece = next()) {
                if (!RT.booleanCast(taken.invoke(piece.length))) {
                    asked.complete(kept());
                    return;
                }
                keep(piece);
            }
            if (complete) {
                asked.complete(kept());
            } else if (ended) {
                throw new EOFException("The client closed the connection.");
            }
        } catch (IOException | RuntimeException e) {
            asked.completeExceptionally(e);
        }
    }

    /** Tells whoever waits for the body that the connection is closed. On any thread. */
    void fail() {
        CompletableFuture<byte[]> asked = wanted;
        if (asked != null) {
            asked.completeExceptionally(new EOFException("The connection was closed."));
        }
    }

    /** Drops what has arrived. Returns whether that was all. */
    boolean skip() {
        try {
            while (!complete && next() != null) { }
        } catch (IOException | RuntimeException e) {
            return false;
        }
        return complete;
    }

    /** The next bytes; null if there are none now. */
    private byte[] next() throws IOException {
        if (complete) {
            return null;
        }
        return chunks == null ? nextOfLength() : nextOfChunks();
    }

    private byte[] nextOfLength() {
        int n = (int) Math.min(left, input.length());
        if (n == 0) {
            return null;
        }
        byte[] piece = new byte[n];
        input.read(ByteBuffer.wrap(piece));
        left -= n;
        complete = left == 0;
        return piece;
    }

    private byte[] nextOfChunks() throws IOException {
        ByteBuffer piece = ByteBuffer.allocate(PIECE_BYTES);
        chunks.read(piece);
        complete = chunks.isCompleted();
        return piece.position() == 0 ? null : Arrays.copyOf(piece.array(), piece.position());
    }

    private void keep(byte[] piece) {
        if (first.length == 0) {
            first = piece;
            return;
        }
        if (more == null) {
            more = new ByteArrayOutputStream(2 * first.length);
            more.writeBytes(first);
        }
        more.writeBytes(piece);
    }

    private byte[] kept() {
        return more == null ? first : more.toByteArray();
    }

    /** Where the decoder looks for more than is in {@code input}. */
    private final class Nothing implements ReadableByteChannel {
        @Override
        public int read(ByteBuffer to) {
            return ended ? -1 : 0;
        }

        @Override
        public boolean isOpen() {
            return true;
        }

        @Override
        public void close() { }
    }
}
