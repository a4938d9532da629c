package quorate.http;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.net.SocketAddress;
import java.nio.ByteBuffer;
import java.nio.channels.SelectionKey;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import org.apache.hc.core5.http.HttpException;
import org.apache.hc.core5.http.HttpRequest;
import org.apache.hc.core5.http.HttpRequestFactory;
import org.apache.hc.core5.http.RequestHeaderFieldsTooLargeException;
import org.apache.hc.core5.http.config.Http1Config;
import org.apache.hc.core5.http.impl.nio.DefaultHttpRequestParser;
import org.apache.hc.core5.http.message.BasicHttpRequest;
import org.apache.hc.core5.io.CloseMode;
import org.apache.hc.core5.reactor.IOEventHandler;
import org.apache.hc.core5.reactor.IOSession;
import org.apache.hc.core5.reactor.ProtocolIOSession;
import org.apache.hc.core5.util.Timeout;

/**
 * One connection of an HTTP/1.1 server. It reads a request, hands it to the handler, sends the answer, and starts over.
 *
 * <p>Its I/O thread reads. An answer is written by the thread that has it, without a hop; what the client does not take at once, the I/O thread sends later.
 * So whoever changes the phase owns the connection at that time: the I/O thread until the handler has the request, then whoever answers.
 */
public final class Connection implements IOEventHandler {
    /** IDLE: no byte of the next request. DRAIN: the answer is sent, and what the client still sends is dropped, or it might not see the answer. */
    enum Phase { IDLE, HEAD, EXCHANGE, SEND, DRAIN, CLOSED }

    private static final Keyword HEADERS = Keyword.intern("headers");
    private static final int READ_BYTES = 65536;
    /** A client that sends more than this before it is wanted must wait. */
    private static final int AHEAD_BYTES = 65536;
    /** A body of up to this size that comes with its head is handed over with it. */
    private static final int SMALL_BODY_BYTES = 4096;
    /** A record of TLS; the reactor sends one for each event, so that it holds no more for a slow client. */
    private static final int TLS_PART_BYTES = 16384;
    private static final ThreadLocal<ByteBuffer> ARRIVED = ThreadLocal.withInitial(() -> ByteBuffer.allocateDirect(READ_BYTES));
    private static final ByteBuffer GO_ON = ByteBuffer.wrap("HTTP/1.1 100 Continue\r\n\r\n".getBytes(StandardCharsets.US_ASCII)).asReadOnlyBuffer();

    private final Connections all;
    private final Service service;
    private final ProtocolIOSession session;
    private final boolean tls;
    private final Keyword scheme;
    private final String remoteAddress;
    private final String localAddress;
    private final int localPort;
    private final Thread io = Thread.currentThread();
    private final DefaultHttpRequestParser<HttpRequest> parser;
    private final IFn whenGone = new WhenGone();

    // Of the I/O thread.
    private final Input input = new Input();
    private boolean lineRead;
    private long headFrom;
    private boolean paused;

    private volatile Phase phase = Phase.IDLE;
    /** Grows with each phase, and with each part of a long answer; {@link Connections} sees from it whether there is progress. */
    private volatile int step;
    /** Whether there is input for whoever ends an exchange to point the I/O thread to. */
    private volatile boolean waiting;
    /** Whether the client has closed its side. */
    private volatile boolean ended;
    private volatile Exchange exchange;

    // Guarded by this.
    private Reply reply;
    private boolean last;
    private long sent;

    // Of the thread that looks for slow clients.
    int seenStep;
    long seenSince = System.nanoTime();

    /** Made on the I/O thread of the session. */
    Connection(Connections all, Service service, ProtocolIOSession session) {
        this.all = all;
        this.service = service;
        this.session = session;
        tls = "https".equals(service.scheme());
        scheme = Keyword.intern(service.scheme());
        remoteAddress = address(session.getRemoteAddress());
        localAddress = address(session.getLocalAddress());
        localPort = session.getLocalAddress() instanceof InetSocketAddress local ? local.getPort() : 0;
        parser = new DefaultHttpRequestParser<>(Http1Config.custom().setMaxLineLength(all.limits().headerBytes()).build(), new Lines(), new Requests());
    }

    private static String address(SocketAddress address) {
        return address instanceof InetSocketAddress known ? known.getAddress().getHostAddress() : "";
    }

    Phase phase() {
        return phase;
    }

    int step() {
        return step;
    }

    /** Whether the client has to send the rest of a body. */
    boolean bodyMissing() {
        Exchange present = exchange;
        return phase == Phase.EXCHANGE && present != null && !present.body.complete();
    }

    // Only the owner of the connection calls this.
    @SuppressWarnings("NonAtomicOperationOnVolatileField")
    private void move(Phase to) {
        step++;
        phase = to;
    }

    // --- events of the reactor, on the I/O thread

    @Override
    public void connected(IOSession unused) { }

    @Override
    public void inputReady(IOSession unused, ByteBuffer decrypted) throws IOException {
        ByteBuffer arrived = decrypted;
        if (arrived == null) {
            arrived = ARRIVED.get().clear();
            if (session.read(arrived) < 0) {
                ended = true;
                session.clearEvent(SelectionKey.OP_READ);
                tellGone();
            }
            arrived.flip();
        }
        if (phase != Phase.DRAIN) {
            input.put(arrived);
        }
        advance();
    }

    @Override
    public void outputReady(IOSession unused) throws IOException {
        synchronized (this) {
            if (reply == null) {
                session.clearEvent(SelectionKey.OP_WRITE);
            } else {
                flush();
            }
        }
        advance();
    }

    @Override
    public void timeout(IOSession unused, Timeout timeout) {
        if (phase != Phase.EXCHANGE || bodyMissing()) {
            abort();
        }
    }

    @Override
    public void exception(IOSession unused, Exception cause) {
        if (!(cause instanceof IOException)) {
            service.defect().invoke(cause);
        }
        abort();
    }

    @Override
    public void disconnected(IOSession unused) {
        abort();
    }

    /** Closes the connection at once; TLS would otherwise wait for the client. */
    void abort() {
        end(tls ? CloseMode.IMMEDIATE : CloseMode.GRACEFUL);
    }

    private void end(CloseMode mode) {
        move(Phase.CLOSED);
        all.remove(this);
        session.close(mode);
        synchronized (this) {
            finish();
        }
        Exchange present = exchange;
        if (present != null) {
            present.body.fail();
        }
        tellGone();
    }

    private void tellGone() {
        Exchange present = exchange;
        if (present != null && present.whenGone != null) {
            present.whenGone.invoke();
        }
    }

    /** See `quorate.ring.server`. */
    private final class WhenGone extends AFn {
        @Override
        public Object invoke(Object f) {
            exchange.whenGone = (IFn) f;
            if (ended || phase == Phase.CLOSED) {
                tellGone();
            }
            return null;
        }
    }

    // --- requests, on the I/O thread

    /** Does everything that the input allows. */
    private void advance() {
        while (true) {
            switch (phase) {
                case IDLE, HEAD -> {
                    if (!begin()) {
                        return;
                    }
                }
                case EXCHANGE -> {
                    Exchange present = exchange;
                    present.body.advance(ended);
                    present.answerHere();
                    // In this order, and the other way round in answered(), so that one of the two threads goes on.
                    waiting = input.hasData() || ended;
                    if (phase == Phase.EXCHANGE || phase == Phase.SEND) {
                        pause(AHEAD_BYTES <= input.length());
                        return;
                    }
                }
                case SEND -> {
                    waiting = input.hasData() || ended;
                    if (phase == Phase.SEND) {
                        pause(AHEAD_BYTES <= input.length());
                        return;
                    }
                }
                case DRAIN -> {
                    input.clear();
                    if (ended) {
                        end(CloseMode.GRACEFUL);
                    }
                    return;
                }
                default -> {
                    return;
                }
            }
        }
    }

    private void pause(boolean full) {
        if (full != paused && !ended) {
            paused = full;
            if (full) {
                session.clearEvent(SelectionKey.OP_READ);
            } else {
                session.setEvent(SelectionKey.OP_READ);
            }
        }
    }

    /** Reads the head of the next request and calls the handler. Returns false if it is not complete yet. */
    private boolean begin() {
        waiting = false;
        pause(false);
        if (!input.hasData() && phase == Phase.IDLE) {
            rest();
            return false;
        }
        if (phase == Phase.IDLE) {
            headFrom = input.position();
            lineRead = false;
        }
        try {
            HttpRequest request = parser.parse(input, false);
            if (all.limits().headerBytes() < input.position() - headFrom + (request == null ? input.length() : 0)) {
                throw tooLong();
            }
            if (request == null) {
                if (ended) {
                    end(CloseMode.GRACEFUL);
                } else if (phase == Phase.IDLE) {
                    move(Phase.HEAD);
                }
                return false;
            }
            parser.reset();
            hand(new Head(request));
        } catch (Refused e) {
            refuse(e);
        } catch (HttpException | IOException e) {
            refuse(e instanceof RequestHeaderFieldsTooLargeException
                   ? tooLong()
                   : new Refused(400, "This is no request of HTTP/1.1: " + e.getMessage() + "."));
        }
        return true;
    }

    /** Between two requests. */
    private void rest() {
        if (ended || all.stopping()) {
            end(CloseMode.GRACEFUL);
        } else {
            input.clear();
        }
    }

    private Refused tooLong() {
        int most = all.limits().headerBytes();
        return lineRead
            ? new Refused(431, "The headers have more than " + most + " bytes.")
            : new Refused(414, "The path and its parameters have more than " + most + " bytes.");
    }

    private void refuse(Refused refusal) {
        Exchange refused = new Exchange(null, new Body(input, Long.MAX_VALUE));
        exchange = refused;
        move(Phase.EXCHANGE);
        refused.invoke(sentence(refusal.status, refusal.getMessage()));
    }

    private void hand(Head head) {
        Exchange next = new Exchange(head, new Body(input, head.length));
        IPersistentMap request;
        try {
            request = head.ring(service, scheme, remoteAddress, localAddress, localPort, next.readBody(),
                                head.expectsContinue ? null : next.body.arrived(SMALL_BODY_BYTES), whenGone);
        } catch (Refused e) {
            exchange = next;
            move(Phase.EXCHANGE);
            next.invoke(sentence(e.status, e.getMessage()));
            return;
        }
        exchange = next;
        move(Phase.EXCHANGE);
        IFn raise = next.raise();
        try {
            service.handler().invoke(request, next, raise);
        } catch (Throwable thrown) {
            raise.invoke(thrown);
        }
    }

    /** Clients of HTTP/1.0 wait for the end of the connection unless they are told that it stays. */
    private static IPersistentMap keptAlive(IPersistentMap answer) {
        IPersistentMap headers = (IPersistentMap) answer.valAt(HEADERS);
        return answer.assoc(HEADERS, headers.assoc("Connection", "keep-alive"));
    }

    private static IPersistentMap sentence(int status, String text) {
        return PersistentArrayMap.EMPTY
            .assoc(Keyword.intern("status"), status)
            .assoc(HEADERS, PersistentArrayMap.EMPTY.assoc("Content-Type", "text/plain; charset=utf-8"))
            .assoc(Keyword.intern("body"), (text + "\n").getBytes(StandardCharsets.UTF_8));
    }

    /** Makes requests, and notes that their first line is complete. */
    private final class Requests implements HttpRequestFactory<HttpRequest> {
        @Override
        public HttpRequest newHttpRequest(String method, String target) {
            lineRead = true;
            return new BasicHttpRequest(method, null, null, target);
        }

        @Override
        public HttpRequest newHttpRequest(String method, java.net.URI target) {
            return newHttpRequest(method, target.toString());
        }
    }

    // --- answers, on any thread

    /** One request, and the function that takes its answer. */
    private final class Exchange extends AFn {
        private final Head head;
        private final Body body;
        private boolean answered;
        private volatile IPersistentMap handedOver;
        private volatile IFn whenGone;

        /** {@code head} is null if it could not be read. */
        Exchange(Head head, Body body) {
            this.head = head;
            this.body = body;
        }

        /** ring's `respond`. */
        @Override
        public Object invoke(Object answer) {
            synchronized (this) {
                if (answered) {
                    return null;
                }
                answered = true;
            }
            // Only the I/O thread can see what of the body is left.
            if (body.complete() || Thread.currentThread() == io) {
                answer((IPersistentMap) answer);
            } else {
                handedOver = (IPersistentMap) answer;
                session.setEvent(SelectionKey.OP_WRITE);
            }
            return null;
        }

        void answerHere() {
            IPersistentMap answer = handedOver;
            if (answer != null) {
                handedOver = null;
                answer(answer);
            }
        }

        private void answer(IPersistentMap answer) {
            boolean close = head == null || !head.persistent || all.stopping() || !(body.complete() || body.skip());
            send(!close && head.old ? keptAlive(answer) : answer, close, head != null && head.withoutAnswerBody);
        }

        /** ring's `raise`. */
        IFn raise() {
            return new AFn() {
                @Override
                public Object invoke(Object thrown) {
                    service.defect().invoke(thrown);
                    return Exchange.this.invoke(sentence(500, "The request failed because of an internal error; see this server's log."));
                }
            };
        }

        /** See `quorate.ring.server`. */
        IFn readBody() {
            return new AFn() {
                @Override
                public Object invoke(Object taken) {
                    if (head.expectsContinue) {
                        goOn();
                    }
                    Object asked = body.ask((IFn) taken);
                    if (Thread.currentThread() == io) {
                        body.advance(ended);
                    } else {
                        session.setEvent(SelectionKey.OP_WRITE);
                    }
                    return asked;
                }
            };
        }
    }

    private synchronized void goOn() {
        try {
            session.write(GO_ON.duplicate());
            if (tls) {
                session.setEvent(SelectionKey.OP_WRITE);
            }
        } catch (IOException e) {
            abort();
        }
    }

    private void send(IPersistentMap answer, boolean close, boolean bodiless) {
        synchronized (this) {
            try {
                last = close;
                sent = 0;
                reply = new Reply(answer, close, bodiless, tls ? TLS_PART_BYTES : READ_BYTES);
                if (phase == Phase.CLOSED) {
                    // The client has gone; the answer may hold a file.
                    finish();
                    return;
                }
                move(Phase.SEND);
                flush();
            } catch (IOException e) {
                abort();
            }
        }
    }

    /** Sends as much as the client takes. With the lock held. */
    private void flush() throws IOException {
        for (ByteBuffer part = reply.next(); part != null; part = reply.next()) {
            int n = session.write(part);
            if (sent / Connections.PART_BYTES < (sent + n) / Connections.PART_BYTES) {
                move(Phase.SEND);
            }
            sent += n;
            if (tls || part.hasRemaining()) {
                session.setEvent(SelectionKey.OP_WRITE);
                if (part.hasRemaining() || reply.next() != null) {
                    return;
                }
            }
        }
        session.updateWriteTime();
        finish();
        answered();
    }

    private void finish() {
        if (reply != null) {
            try {
                reply.close();
            } catch (IOException e) {
                service.defect().invoke(e);
            }
            reply = null;
        }
    }

    /** After an answer: on to the next request, or to the end. */
    private void answered() throws IOException {
        boolean unread = waiting || !exchange.body.complete();
        if (!last) {
            move(Phase.IDLE);
            if (waiting && Thread.currentThread() != io) {
                session.setEvent(SelectionKey.OP_WRITE);
            }
        } else if (unread && !ended) {
            if (!tls) {
                ((SocketChannel) session.channel()).shutdownOutput();
            }
            move(Phase.DRAIN);
        } else {
            end(CloseMode.GRACEFUL);
        }
    }
}
