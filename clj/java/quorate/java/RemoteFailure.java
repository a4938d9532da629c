package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.IPersistentMap;

/**
 * Stands in for an exception that a server has thrown. A client may lack its class, and never instantiates a class that
 * a server names. It has no stack trace; the server's log has that.
 */
final class RemoteFailure extends RuntimeException {
    private static final long serialVersionUID = 1;

    private final String className;

    private RemoteFailure(String className, String message, Throwable cause) {
        super(message, cause, true, false);
        this.className = className;
    }

    /** Null unless {@code info} is how {@code quorate.impl.machine.results} decodes a Java exception. */
    static RemoteFailure of(ExceptionInfo info) {
        IPersistentMap data = info.getData();
        if (data.count() != 1 || !(data.valAt(Clj.key("exception")) instanceof String className)) {
            return null;
        }
        // An exception without a message is sent with its class instead.
        String message = className.equals(info.getMessage()) ? null : info.getMessage();
        return new RemoteFailure(className, message, QuorateException.behind(info.getCause()));
    }

    String className() {
        return className;
    }

    @Override
    public String toString() {
        return getMessage() == null ? className : className + ": " + getMessage();
    }
}
