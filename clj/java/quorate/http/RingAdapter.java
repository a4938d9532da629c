package quorate.http;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.ITransientMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.RT;
import java.util.Locale;
import java.util.Map;
import java.util.function.Consumer;
import org.eclipse.jetty.http.HttpField;
import org.eclipse.jetty.http.HttpURI;
import org.eclipse.jetty.http.HttpVersion;
import org.eclipse.jetty.io.EofException;
import org.eclipse.jetty.server.Handler;
import org.eclipse.jetty.server.Request;
import org.eclipse.jetty.server.Response;
import org.eclipse.jetty.util.Callback;
import org.slf4j.LoggerFactory;

/** Calls a non-blocking handler with the request map that {@code quorate.ring.http.server/start} describes. */
final class RingAdapter extends Handler.Abstract.NonBlocking {
    private static final Keyword METHOD = Keyword.intern("request-method");
    private static final Keyword URI = Keyword.intern("uri");
    private static final Keyword QUERY = Keyword.intern("query-string");
    private static final Keyword HEADERS = Keyword.intern("headers");
    private static final Keyword REMOTE_ADDR = Keyword.intern("remote-addr");
    private static final Keyword READ_BODY = Keyword.intern("read-body");
    private static final Keyword SMALL_BODY = Keyword.intern("small-body");
    private static final Keyword WHEN_GONE = Keyword.intern("when-gone");
    private static final Keyword GONE = Keyword.intern("gone?");
    private static final Keyword LONG_POLL = Keyword.intern("long-poll!");
    private static final Keyword STATUS = Keyword.intern("status");
    private static final Keyword BODY = Keyword.intern("body");

    private final IFn handler;
    private final Connections connections;

    RingAdapter(IFn handler, Connections connections) {
        this.handler = handler;
        this.connections = connections;
    }

    @Override
    public boolean handle(Request request, Response response, Callback callback) {
        Connections.Client client = connections.of(request.getConnectionMetaData().getConnection());
        if (client == null || !client.beginRequest()) {
            callback.failed(new Request.Handler.AbortException(new EofException("Evicted")));
            return true;
        }
        Exchange exchange = new Exchange(request, response, callback, client);
        IPersistentMap headers = headers(request);
        String coding = (String) headers.valAt("transfer-encoding");
        if (coding != null && request.getConnectionMetaData().getHttpVersion() != HttpVersion.HTTP_1_1) {
            exchange.reject(400, "Transfer-Encoding requires HTTP/1.1.", true);
        } else if (coding != null && !"chunked".equalsIgnoreCase(coding)) {
            exchange.reject(501, "Only Transfer-Encoding: chunked is supported.", true);
        } else if (!request.getMethod().equals(request.getMethod().toUpperCase(Locale.ROOT))) {
            exchange.reject(501, "Unknown method; HTTP methods are case-sensitive.", false);
        } else if (request.getHttpURI().getFragment() != null) {
            exchange.reject(400, "Illegal character in the URL: write # as %23.", false);
        } else {
            dispatch(request, headers, exchange);
        }
        return true;
    }

    private void dispatch(Request request, IPersistentMap headers, Exchange exchange) {
        IFn respond = fn(result -> {
            IPersistentMap map = (IPersistentMap) result;
            exchange.respond(RT.intCast(map.valAt(STATUS)), (Map<?, ?>) map.valAt(HEADERS), map.valAt(BODY));
        });
        IFn raise = fn(thrown -> {
            exchange.reject(500, ProtocolErrors.INTERNAL, false);
            LoggerFactory.getLogger(RingAdapter.class).warn("A request failed.", (Throwable) thrown);
        });
        try {
            handler.invoke(requestMap(request, headers, exchange), respond, raise);
        } catch (Throwable thrown) {
            raise.invoke(thrown);
        }
    }

    private static IPersistentMap requestMap(Request request, IPersistentMap headers, Exchange exchange) {
        HttpURI uri = request.getHttpURI();
        return new PersistentArrayMap(new Object[] {
            METHOD, Keyword.intern(request.getMethod().toLowerCase(Locale.ROOT)),
            URI, uri.getPath(),
            HEADERS, headers,
            QUERY, uri.getQuery(),
            SMALL_BODY, exchange.smallBody(),
            READ_BODY, new AFn() {
                @Override
                public Object invoke(Object budget) {
                    return exchange.readBody(n -> RT.booleanCast(((IFn) budget).invoke(n)));
                }
            },
            REMOTE_ADDR, String.valueOf(Request.getRemoteAddr(request)),
            WHEN_GONE, fn(action -> exchange.whenGone((IFn) action)),
            LONG_POLL, new AFn() {
                @Override
                public Object invoke() {
                    return exchange.beginLongPoll();
                }
            },
            GONE, new AFn() {
                @Override
                public Object invoke() {
                    return exchange.clientGone();
                }
            }});
    }

    private static IPersistentMap headers(Request request) {
        ITransientMap headers = PersistentArrayMap.EMPTY.asTransient();
        for (HttpField field : request.getHeaders()) {
            String name = field.getLowerCaseName();
            Object earlier = headers.valAt(name);
            headers = headers.assoc(name, earlier == null ? field.getValue() : earlier + "," + field.getValue());
        }
        return headers.persistent();
    }

    private static IFn fn(Consumer<Object> action) {
        return new AFn() {
            @Override
            public Object invoke(Object argument) {
                action.accept(argument);
                return null;
            }
        };
    }
}
