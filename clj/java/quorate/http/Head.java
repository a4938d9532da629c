package quorate.http;

import clojure.lang.IPersistentMap;
import clojure.lang.ITransientMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import java.nio.charset.StandardCharsets;
import java.util.Iterator;
import java.util.Locale;
import org.apache.hc.core5.http.Header;
import org.apache.hc.core5.http.HttpRequest;
import org.apache.hc.core5.http.HttpVersion;
import org.apache.hc.core5.http.ProtocolVersion;

/** The head of a request: its checks (RFC 9112), and its ring map. */
final class Head {
    private static final Keyword GET = method("GET");
    private static final Keyword PUT = method("PUT");
    private static final Keyword SERVER_PORT = Keyword.intern("server-port");
    private static final Keyword SERVER_NAME = Keyword.intern("server-name");
    private static final Keyword REMOTE_ADDR = Keyword.intern("remote-addr");
    private static final Keyword URI = Keyword.intern("uri");
    private static final Keyword QUERY_STRING = Keyword.intern("query-string");
    private static final Keyword SCHEME = Keyword.intern("scheme");
    private static final Keyword REQUEST_METHOD = Keyword.intern("request-method");
    private static final Keyword PROTOCOL = Keyword.intern("protocol");
    private static final Keyword HEADERS = Keyword.intern("headers");
    private static final Keyword READ_BODY = Keyword.intern("read-body");
    private static final Keyword SMALL_BODY = Keyword.intern("small-body");
    private static final Keyword WHEN_GONE = Keyword.intern("when-gone");

    /** Whether it is one of HTTP/1.0. */
    final boolean old;
    final boolean persistent;
    final boolean expectsContinue;
    final boolean withoutAnswerBody;
    /** Bytes of the body, or -1 if it comes in chunks. */
    final long length;
    private final HttpRequest request;
    private final IPersistentMap headers;

    /** Throws {@link Refused}. */
    Head(HttpRequest request) {
        this.request = request;
        headers = headers(request);
        ProtocolVersion version = request.getVersion();
        old = version.lessEquals(HttpVersion.HTTP_1_0);
        if (version.getMajor() != 1) {
            throw new Refused(505, "This server speaks HTTP/1.1.");
        }
        String host = header("host");
        if (host == null ? !old : host.indexOf(',') >= 0) {
            throw new Refused(400, "A request needs one Host header.");
        }
        length = length();
        expectsContinue = expectsContinue() && !old;
        persistent = persistent();
        withoutAnswerBody = "HEAD".equals(request.getMethod());
    }

    private static Keyword method(String name) {
        return Keyword.intern(name.toLowerCase(Locale.ROOT));
    }

    /** By lower-case name; repeated headers are joined with commas, as in ring. */
    private static IPersistentMap headers(HttpRequest request) {
        ITransientMap found = PersistentArrayMap.EMPTY.asTransient();
        for (Iterator<Header> all = request.headerIterator(); all.hasNext();) {
            Header header = all.next();
            String name = header.getName().toLowerCase(Locale.ROOT);
            Object former = found.valAt(name);
            found = found.assoc(name, former == null ? header.getValue() : former + "," + header.getValue());
        }
        return found.persistent();
    }

    private String header(String name) {
        return (String) headers.valAt(name);
    }

    /** A request with two lengths could be read as two requests by a proxy (RFC 9112, 6.3 and 11.2). */
    private long length() {
        String coding = header("transfer-encoding");
        String announced = header("content-length");
        if (coding != null) {
            if (announced != null || old) {
                throw new Refused(400, "Transfer-Encoding is for HTTP/1.1, and without Content-Length.");
            }
            if (!"chunked".equalsIgnoreCase(coding.trim())) {
                throw new Refused(501, "The only Transfer-Encoding here is chunked.");
            }
            return -1;
        }
        if (announced == null) {
            return 0;
        }
        if (announced.isEmpty() || announced.length() > 18 || !digits(announced)) {
            throw new Refused(400, "Content-Length must be one whole number.");
        }
        return Long.parseLong(announced);
    }

    private static boolean digits(String text) {
        for (int i = 0; i < text.length(); i++) {
            if (text.charAt(i) < '0' || text.charAt(i) > '9') {
                return false;
            }
        }
        return true;
    }

    private boolean expectsContinue() {
        String expected = header("expect");
        if (expected != null && !"100-continue".equalsIgnoreCase(expected.trim())) {
            throw new Refused(417, "The only Expect here is 100-continue.");
        }
        return expected != null && length != 0;
    }

    private boolean persistent() {
        String connection = header("connection");
        if (connection == null) {
            return !old;
        }
        String options = connection.toLowerCase(Locale.ROOT);
        return old ? options.contains("keep-alive") : !options.contains("close");
    }

    /** The ring map; for {@code readBody}, {@code smallBody} and {@code whenGone} see `quorate.ring.server`. */
    IPersistentMap ring(Service service, Keyword scheme, String remoteAddress, String localAddress, int port, Object readBody, byte[] smallBody,
                        Object whenGone) {
        String target = target();
        int query = target.indexOf('?');
        String path = query < 0 ? target : target.substring(0, query);
        String name = request.getMethod();
        return new PersistentArrayMap(new Object[] {
            REQUEST_METHOD, "PUT".equals(name) ? PUT : "GET".equals(name) ? GET : method(name),
            URI, plain(path) ? path : service.checkPath().invoke(path),
            HEADERS, headers,
            QUERY_STRING, query < 0 ? null : target.substring(query + 1),
            READ_BODY, readBody,
            SMALL_BODY, smallBody,
            REMOTE_ADDR, remoteAddress,
            SERVER_NAME, localAddress,
            SERVER_PORT, port,
            SCHEME, scheme,
            WHEN_GONE, whenGone,
            PROTOCOL, old ? "HTTP/1.0" : "HTTP/1.1"});
    }

    /** The target without scheme and host, which clients send to proxies; its bytes read as UTF-8 (they are characters so far). */
    private String target() {
        String target = request.getPath();
        if (!target.startsWith("/")) {
            int host = target.indexOf("://");
            int path = host < 0 ? -1 : target.indexOf('/', host + 3);
            target = host < 0 ? target : path < 0 ? "/" : target.substring(path);
        }
        for (int i = 0; i < target.length(); i++) {
            if (target.charAt(i) > 127) {
                return new String(target.getBytes(StandardCharsets.ISO_8859_1), StandardCharsets.UTF_8);
            }
        }
        return target;
    }

    /** Whether the path needs no further check. */
    private static boolean plain(String path) {
        for (int i = 0; i < path.length(); i++) {
            char c = path.charAt(i);
            if (c <= ' ' || c == '%' || c == '#' || c >= 127 || (c == '.' && i > 0 && path.charAt(i - 1) == '.')) {
                return false;
            }
        }
        return path.startsWith("/");
    }
}
