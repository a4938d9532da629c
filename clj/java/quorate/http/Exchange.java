package quorate.http;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.io.InputStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.function.IntPredicate;
import org.eclipse.jetty.http.HttpFields;
import org.eclipse.jetty.http.HttpHeader;
import org.eclipse.jetty.server.Request;
import org.eclipse.jetty.server.Response;
import org.eclipse.jetty.util.BufferUtil;
import org.eclipse.jetty.util.Callback;
import org.eclipse.jetty.util.IO;
import org.eclipse.jetty.util.IteratingNestedCallback;
import quorate.http.Connections.Client;
import quorate.http.Connections.Phase;

/** One request and its response. No method waits for the client, so any thread may call them. */
final class Exchange {
    /** NIO copies a whole heap buffer on every attempt to write it, so large bodies are sent in slices. */
    private static final int SLICE_BYTES = 65536;
    private static final int SLICES_PER_DEADLINE = 8 * 1024 * 1024 / SLICE_BYTES;

    private final Request request;
    private final Response response;
    private final Callback completion;
    private final Client client;
    private final RequestBody body;
    private volatile boolean awaitsContinue;
    private volatile boolean mustClose;
    private boolean responded;

    Exchange(Request request, Response response, Callback completion, Client client) {
        this.request = request;
        this.response = response;
        this.completion = completion;
        this.client = client;
        body = new RequestBody(request);
        awaitsContinue = request.getHeaders().contains(HttpHeader.EXPECT);
    }

    byte[] smallBody() {
        return awaitsContinue ? null : body.ifSmall();
    }

    CompletableFuture<byte[]> readBody(IntPredicate budget) {
        awaitsContinue = false;
        CompletableFuture<byte[]> upload = body.read(budget);
        client.awaitUpload(upload);
        return upload;
    }

    /** Whether the client has disconnected; discards the body. Jetty does not read while a request is handled. */
    synchronized boolean clientGone() {
        if (responded || !body.skip()) {
            return false;
        }
        try {
            int read = request.getConnectionMetaData().getConnection().getEndPoint().fill(BufferUtil.allocate(4096));
            // This consumed a pipelined request. Closing tells the client to send it again (RFC 9112, 9.3.2).
            mustClose |= read > 0;
            return read < 0;
        } catch (IOException reset) {
            return true;
        }
    }

    /** Returns false if the server has no room for another long poll. */
    synchronized boolean beginLongPoll() {
        return responded || client.beginLongPoll();
    }

    void whenGone(Runnable action) {
        client.probe = () -> {
            if (clientGone()) {
                action.run();
            }
        };
    }

    void reject(int status, String message, boolean close) {
        mustClose |= close;
        respond(status, Map.of("Content-Type", "text/plain; charset=utf-8"), message + "\n");
    }

    /** Only the first call has an effect. {@code content} is null, a byte array, a string or an input stream. */
    void respond(int status, Map<?, ?> headers, Object content) {
        Object payload = content instanceof String text ? text.getBytes(StandardCharsets.UTF_8) : content;
        if (!(payload == null || payload instanceof byte[] || payload instanceof InputStream)) {
            throw new IllegalArgumentException("Unsupported response body: " + payload.getClass().getName());
        }
        synchronized (this) {
            if (responded) {
                return;
            }
            responded = true;
        }
        client.probe = null;
        client.awaitUpload(null);
        client.enter(Phase.SENDING);
        try {
            send(status, headers, payload);
        } catch (RuntimeException | Error e) {
            if (payload instanceof InputStream stream) {
                IO.close(stream);
            }
            completion.failed(e);
        }
    }

    private void send(int status, Map<?, ?> headers, Object payload) {
        boolean consumed = body.skip();
        HttpFields.Mutable fields = response.getHeaders();
        response.setStatus(status);
        headers.forEach((name, value) -> fields.add((String) name, value.toString()));
        if (mustClose || !consumed || client.serverIsStopping()) {
            fields.put(HttpFields.CONNECTION_CLOSE);
        }
        Callback sent = Callback.from(consumed || awaitsContinue ? this::finish : this::drain, completion::failed);
        if (payload instanceof InputStream stream) {
            // Reading a file may block.
            request.getComponents().getExecutor().execute(() -> stream(stream, sent));
        } else if (payload instanceof byte[] bytes && bytes.length > SLICE_BYTES) {
            fields.put(HttpHeader.CONTENT_LENGTH, bytes.length);
            client.holdResponse(bytes.length);
            stream(new ByteArrayInputStream(bytes), Callback.from(client::releaseResponse, sent));
        } else if (status == 304) {
            // A single write would announce Content-Length: 0, which is not the value's length (RFC 9110, 8.6).
            response.write(false, null, sent);
        } else {
            response.write(true, payload == null ? null : ByteBuffer.wrap((byte[]) payload), sent);
        }
    }

    private void stream(InputStream source, Callback sent) {
        byte[] slice = new byte["HEAD".equals(request.getMethod()) ? 0 : SLICE_BYTES];
        new IteratingNestedCallback(Callback.from(() -> IO.close(source), sent)) {
            private long slices;
            private boolean last;

            @Override
            protected Action process() throws IOException {
                if (last) {
                    return Action.SUCCEEDED;
                }
                if (++slices % SLICES_PER_DEADLINE == 0) {
                    client.enter(Phase.SENDING);
                }
                int n = source.readNBytes(slice, 0, slice.length);
                last = n < SLICE_BYTES;
                response.write(last, ByteBuffer.wrap(slice, 0, n), this);
                return Action.SCHEDULED;
            }
        }.iterate();
    }

    /** Closing with unread input resets the connection, and the client may lose the response (RFC 9112, 9.6). */
    private void drain() {
        client.enter(Phase.DRAINING);
        body.drain(completion::succeeded);
    }

    private void finish() {
        client.enter(Phase.IDLE);
        completion.succeeded();
    }
}
