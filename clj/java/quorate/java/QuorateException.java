package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.Keyword;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.Optional;

/** A failed or rejected operation. The message states the cause and the remedy. */
public final class QuorateException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** The kinds of failure. The manual's error reference lists them by their Clojure names. */
    public enum Reason {
        /** An argument, option or setting is invalid. */
        INVALID(":raft/invalid", ":raft/config", ":raft/unreadable"),
        /** No quorum or leader was reachable in time. The request had no effect. */
        UNAVAILABLE(":raft/unavailable"),
        /** The write timed out but may still take effect; see {@link KvStore#outcome}. */
        COMMAND_TIMEOUT(":raft/command-timeout"),
        /** Too many requests are in flight. The request had no effect. */
        OVERLOADED(":raft/overloaded"),
        /** The request exceeds 8 MiB. */
        TOO_LARGE(":raft/too-large"),
        /** The store or the state was closed. */
        SHUTDOWN(":raft/shutdown"),
        /** Another node uses the directory. */
        LOCKED(":raft/locked"),
        /** Another process listens at that address. */
        ADDRESS_IN_USE(":raft/address-in-use"),
        /** Data on disk is damaged. */
        CORRUPT(":raft/corrupt"),
        /** The disk failed. With the code {@code :raft/no-space}, it or the quota is full and nothing was written. */
        IO(":raft/io", ":raft/no-space"),
        /** A wrong version of the data or native library, or a wrong cluster, port or certificate. */
        REFUSED(":raft/refused"),
        /** The membership change was rejected. */
        MEMBERSHIP(":raft/membership"),
        /** The function of a replicated state threw an exception; see {@link QuorateException#causeClassName}. */
        STATE_MACHINE(":raft/state-machine"),
        /** Every attempt conflicted with another writer. Nothing was written. */
        CONTENDED(":data/contended"),
        /** The value is not a number, or the sum overflows 64 bits. Nothing was written. */
        NO_NUMBER(":data/no-number"),
        /** The lock could not be acquired in time. */
        LOCK_TIMEOUT(":locks/timeout"),
        /** This process no longer holds the lock, job or reader. Nothing was written. */
        LOST(":locks/lost", ":queues/lost"),
        /** The queue or log stayed full until the timeout. Nothing was written. */
        FULL(":queues/full"),
        /** Retention removed unread entries. The reader can continue with the next one. */
        TRIMMED(":queues/trimmed"),
        /** The operation spans partitions. It had no effect. */
        CROSS_PARTITION(":raft/cross-partition"),
        /** The waiting thread was interrupted. The operation may still take effect. */
        INTERRUPTED,
        /** Anything else: see {@link QuorateException#code}, or the cause if your own function has thrown it. */
        OTHER,
        /** A stored value cannot be decoded. It can still be deleted or skipped. */
        UNDECODABLE(":raft/undecodable"),
        /** The session timed out and its ephemeral keys were deleted. Reported to {@link ServerOptions#onError}. */
        SESSION_EXPIRED(":kv/session-expired"),
        /** The client's token is unknown or lacks the right. The request had no effect. */
        DENIED(":raft/denied"),
        /** The command was applied, but its result could not be encoded, decoded or kept in memory. */
        NO_RESULT(":raft/no-result");

        private final List<String> codes;

        Reason(String... codes) {
            this.codes = List.of(codes);
        }

        static Reason of(String code) {
            return Arrays.stream(values())
                    .filter(reason -> reason.codes.contains(code))
                    .findFirst()
                    .orElse(OTHER);
        }
    }

    /** The reason. */
    private final Reason reason;

    /** The reason as Clojure programs see it. */
    private final String code;

    /** The id of a write that timed out, or null. */
    private final String writeId;

    /** The ephemeral keys that were lost, or null. */
    private String[] lostKeys;

    private QuorateException(Reason reason, String code, String writeId, String message, Throwable cause) {
        super(message, cause);
        this.reason = reason;
        this.code = code;
        this.writeId = writeId;
    }

    static QuorateException of(Throwable failure) {
        if (failure instanceof QuorateException known) {
            return known;
        }
        if (failure instanceof InterruptedException) {
            return new QuorateException(
                    Reason.INTERRUPTED,
                    "",
                    null,
                    "The wait was interrupted. The operation may still take effect, so check before retrying.",
                    failure);
        }
        if (failure instanceof ExceptionInfo info && info.getData().valAt(Clj.key("error")) instanceof Keyword error) {
            Reason reason = Reason.of(error.toString());
            // :entry-id where the caller of Clojure's function has given an :id of its own.
            Object id = reason == Reason.COMMAND_TIMEOUT
                    ? info.getData().valAt(Clj.key("entry-id"), info.getData().valAt(Clj.key("id")))
                    : null;
            return new QuorateException(reason, error.toString(), (String) id, failure.getMessage(), behind(failure));
        }
        return new QuorateException(
                Reason.OTHER, "", null, Objects.requireNonNullElse(failure.getMessage(), failure.toString()), failure);
    }

    /** Converts the failure in a report to {@code :error-fn}. */
    static QuorateException reported(Object report) {
        QuorateException failure = of(Clj.get(report, "error"));
        Object keys = Clj.get(report, "keys");
        if (keys instanceof List<?> all) {
            failure.lostKeys = all.stream().filter(String.class::isInstance).toArray(String[]::new);
        }
        return failure;
    }

    /** The first cause that is not a Clojure wrapper, such as the exception from a user function. */
    static Throwable behind(Throwable failure) {
        if (!(failure instanceof ExceptionInfo info)) {
            return failure;
        }
        RemoteFailure remote = RemoteFailure.of(info);
        return remote == null ? behind(info.getCause()) : remote;
    }

    static QuorateException invalid(String message) {
        return invalid(message, null);
    }

    static QuorateException invalid(String message, Throwable cause) {
        return new QuorateException(Reason.INVALID, ":raft/invalid", null, message, cause);
    }

    static QuorateException unreadable(String message) {
        return new QuorateException(Reason.INVALID, ":raft/unreadable", null, message, null);
    }

    static QuorateException undecodable(String message) {
        return undecodable(message, null);
    }

    static QuorateException undecodable(String message, Throwable cause) {
        return new QuorateException(Reason.UNDECODABLE, ":raft/undecodable", null, message, cause);
    }

    static QuorateException noResult(String message, Throwable cause) {
        return new QuorateException(Reason.NO_RESULT, ":raft/no-result", null, message, cause);
    }

    static QuorateException lockTimeout(String message) {
        return new QuorateException(Reason.LOCK_TIMEOUT, ":locks/timeout", null, message, null);
    }

    static QuorateException noNumber(String message) {
        return new QuorateException(Reason.NO_NUMBER, ":data/no-number", null, message, null);
    }

    static QuorateException unavailable(String message) {
        return new QuorateException(Reason.UNAVAILABLE, ":raft/unavailable", null, message, null);
    }

    /**
     * The reason.
     *
     * @return never null
     */
    public Reason reason() {
        return reason;
    }

    /**
     * Returns the error code used in the manual.
     *
     * @return a code such as {@code :raft/unavailable}; empty if the failure did not originate in Quorate
     */
    public String code() {
        return code;
    }

    /**
     * Returns the class of the cause, such as the exception of a transition function. On a server, {@link #getCause} is
     * that exception. On a client, it is a stand-in with the same message and causes, but without a stack trace.
     *
     * @return a name such as {@code java.lang.ArithmeticException}; empty if there is no cause
     */
    public Optional<String> causeClassName() {
        return Optional.ofNullable(getCause())
                .map(cause -> cause instanceof RemoteFailure remote ? remote.className() : cause.getClass().getName());
    }

    /**
     * Lists the keys that a {@link Reason#SESSION_EXPIRED} deleted. Entries of maps and sets are not included, and a
     * very long list is truncated.
     *
     * @return the keys; empty for other failures
     */
    public List<String> lostKeys() {
        return lostKeys == null ? List.of() : List.of(lostKeys);
    }

    /** The id of a write that timed out; null if it had none yet, and for other failures. */
    String writeId() {
        return writeId;
    }
}
