package quorate.http;

import org.eclipse.jetty.http.HttpFields;
import org.eclipse.jetty.http.HttpHeader;
import org.eclipse.jetty.io.Content;
import org.eclipse.jetty.server.Request;
import org.eclipse.jetty.server.Response;
import org.eclipse.jetty.server.handler.ErrorHandler;
import org.eclipse.jetty.util.Callback;

/** Explains, in plain text, the requests that Jetty rejects before they reach the handler. */
record ProtocolErrors(Limits limits) implements Request.Handler {
    static final String INTERNAL = "The request failed because of an internal error; see this server's log.";
    /** Jetty keeps neither the path nor the rule that it broke. */
    private static final String RAISE_LIMIT =
        "raise the server's HTTP_HEADER_BYTES (:header-bytes-max). 131072 fits the cursor of any key.";
    private static final String BAD_PATH = "The path cannot be decoded: it must start with a slash, be UTF-8 with two "
        + "hexadecimal digits other than 00 after each %, and not climb above the root with a .. segment "
        + "(including %2E%2E and ..;x).";

    @Override
    public boolean handle(Request request, Response response, Callback callback) {
        // Jetty asks HTTP/2 clients to upgrade, but there is nothing to upgrade to.
        int status = response.getStatus() == 426 ? 505 : response.getStatus();
        response.setStatus(status);
        response.getHeaders().put(HttpHeader.CONTENT_TYPE, "text/plain; charset=utf-8");
        // After a bad request line, Jetty closes the connection without saying so, and a client would reuse it.
        response.getHeaders().put(HttpFields.CONNECTION_CLOSE);
        Content.Sink.write(response, true, message(status, request) + "\n", callback);
        return true;
    }

    private static boolean isOriginalPath(String path) {
        return path != null && path.startsWith("/") && !path.equals("/badMessage") && !path.equals("/badURI");
    }

    private String message(int status, Request request) {
        String reason = String.valueOf(request.getAttribute(ErrorHandler.ERROR_MESSAGE));
        Throwable cause = request.getAttribute(ErrorHandler.ERROR_EXCEPTION) instanceof Throwable thrown
            ? thrown.getCause() : null;
        // Jetty substitutes a path of its own when it cannot parse the request line.
        boolean badPath = (reason + cause).contains("URI")
            || cause instanceof IllegalArgumentException && !isOriginalPath(request.getHttpURI().getPath());
        return switch (status) {
            case 414 -> "The path and query exceed " + limits.headerBytes() + " bytes; " + RAISE_LIMIT;
            case 431 -> "The headers exceed " + limits.headerBytes() + " bytes; " + RAISE_LIMIT;
            case 417 -> "Only Expect: 100-continue is supported.";
            case 500 -> INTERNAL;
            case 505 -> "Unsupported HTTP version; use HTTP/1.1.";
            default -> badPath ? BAD_PATH : "Malformed HTTP request: " + reason + ".";
        };
    }
}
