package quorate.http;

import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import clojure.lang.RT;
import java.io.Closeable;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.channels.ReadableByteChannel;
import java.util.Map;

/** The bytes of an answer, part by part. Its ring map has a byte array or a channel as `:body`; the channel's headers tell its length. */
final class Reply implements Closeable {
    private static final Keyword STATUS = Keyword.intern("status");
    private static final Keyword HEADERS = Keyword.intern("headers");
    private static final Keyword BODY = Keyword.intern("body");
    private static final byte[] NOTHING = new byte[0];

    private final int partBytes;
    private final ReadableByteChannel channel;
    private final byte[] octets;
    /** How many of them were put into a part. */
    private int taken;
    private ByteBuffer part;

    /** {@code close}: the connection ends with it. {@code bodiless}: the request was HEAD. */
    Reply(IPersistentMap answer, boolean close, boolean bodiless, int partBytes) throws IOException {
        this.partBytes = partBytes;
        int status = RT.intCast(answer.valAt(STATUS));
        Object body = answer.valAt(BODY);
        boolean never = status == 204 || status == 304;
        byte[] whole = body instanceof byte[] found ? found : NOTHING;
        if (bodiless || never) {
            if (body instanceof ReadableByteChannel unread) {
                unread.close();
            }
            channel = null;
            octets = NOTHING;
        } else {
            channel = body instanceof ReadableByteChannel found ? found : null;
            octets = whole;
        }
        ReplyHead head = new ReplyHead(status, Math.min(octets.length, partBytes));
        addHeaders(head, (Map<?, ?>) answer.valAt(HEADERS), close, never || body instanceof ReadableByteChannel ? -1 : whole.length);
        part = head.end(octets.length, partBytes);
        if (channel == null) {
            fill();
        } else {
            // Reading may fail, and then somebody must be able to close this.
            part.flip();
        }
    }

    private static void addHeaders(ReplyHead head, Map<?, ?> headers, boolean close, int length) {
        boolean told = false;
        for (Map.Entry<?, ?> header : headers.entrySet()) {
            String name = (String) header.getKey();
            told |= "Content-Length".equals(name);
            head.add(name, String.valueOf(header.getValue()));
        }
        if (!told && length >= 0) {
            head.add("Content-Length", Integer.toString(length));
        }
        if (close) {
            head.add("Connection", "close");
        }
    }

    /** What must be sent next; null at the end. */
    ByteBuffer next() throws IOException {
        if (!part.hasRemaining() && (channel != null || taken < octets.length)) {
            part.clear().limit(Math.min(part.capacity(), partBytes));
            fill();
        }
        return part.hasRemaining() ? part : null;
    }

    private void fill() throws IOException {
        if (channel != null) {
            if (part.capacity() < partBytes) {
                part = ByteBuffer.allocate(partBytes).put(part.flip());
            }
            channel.read(part);
        } else {
            int n = Math.min(octets.length - taken, part.remaining());
            part.put(octets, taken, n);
            taken += n;
        }
        part.flip();
    }

    @Override
    public void close() throws IOException {
        if (channel != null) {
            channel.close();
        }
    }
}
