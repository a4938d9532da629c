package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.Keyword;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;

/** Why Quorate refused or failed to do something; {@link #getMessage} is a sentence that says what to do. */
public final class QuorateException extends RuntimeException {
    private static final long serialVersionUID = 1;

    /** Reasons that programs may tell apart. The manual's page on errors describes each, by its name in Clojure. */
    public enum Reason {
        /** A wrong argument, option or configuration. */
        INVALID(":raft/invalid", ":raft/config", ":raft/unreadable"),
        /** There was no majority, or no leader, in time. Nothing was done. */
        UNAVAILABLE(":raft/unavailable"),
        /** No outcome in time. The write may still take effect, see {@link KvStore#outcome}. */
        COMMAND_TIMEOUT(":raft/command-timeout"),
        /** Too many requests wait for their outcome. Nothing was done. */
        OVERLOADED(":raft/overloaded"),
        /** More than 8 MiB. */
        TOO_LARGE(":raft/too-large"),
        /** The store or the state was closed. */
        SHUTDOWN(":raft/shutdown"),
        /** Another node uses the directory. */
        LOCKED(":raft/locked"),
        /** Another process listens at that address. */
        ADDRESS_IN_USE(":raft/address-in-use"),
        /** Data on disk is damaged. */
        CORRUPT(":raft/corrupt"),
        /** The disk failed. */
        IO(":raft/io"),
        /** The data or the native library is of another version, or a server belongs to another cluster. */
        REFUSED(":raft/refused"),
        /** The change of members is impossible. */
        MEMBERSHIP(":raft/membership"),
        /** The function of a replicated state threw an exception, which is the cause. */
        STATE_MACHINE(":raft/state-machine"),
        /** Others changed the same before each attempt. Nothing was written. */
        CONTENDED(":data/contended"),
        /** There is no number to which one could be added, or the sum needs more than 64 bits. Nothing was changed. */
        NO_NUMBER(":data/no-number"),
        /** The lock was not free in time. */
        LOCK_TIMEOUT(":locks/timeout"),
        /** The lock, the job or the reader is no longer this program's. Nothing was written. */
        LOST(":locks/lost", ":queues/lost"),
        /** The queue or log had no room in time. Nothing was written. */
        FULL(":queues/full"),
        /** Entries were removed before this reader has seen them. It can go on with the next one. */
        TRIMMED(":queues/trimmed"),
        /** The keys are in several partitions, and must be in one. Nothing was done. */
        CROSS_PARTITION(":raft/cross-partition"),
        /** This thread was interrupted while it waited. What it waited for may still happen. */
        INTERRUPTED,
        /** Anything else: see {@link QuorateException#code}, or the cause if your own function has thrown it. */
        OTHER;

        private final List<String> codes;

        Reason(String... codes) {
            this.codes = List.of(codes);
        }

        private static Reason of(String code) {
            return Arrays.stream(values()).filter(reason -> reason.codes.contains(code)).findFirst().orElse(OTHER);
        }
    }

    /** The reason. */
    private final Reason reason;

    /** The reason as Clojure programs see it. */
    private final String code;

    /** The id of a write that timed out, or null. */
    private final String writeId;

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
            return new QuorateException(Reason.INTERRUPTED, "", null, "This thread was interrupted; what it waited for may still happen, so look before you repeat it.", failure);
        }
        if (failure instanceof ExceptionInfo info && info.getData().valAt(Clj.key("error")) instanceof Keyword error) {
            Reason reason = Reason.of(error.toString());
            // :entry-id where the caller of Clojure's function has given an :id of its own.
            Object id = reason == Reason.COMMAND_TIMEOUT ? info.getData().valAt(Clj.key("entry-id"), info.getData().valAt(Clj.key("id"))) : null;
            return new QuorateException(reason, error.toString(), (String) id, failure.getMessage(), behind(failure));
        }
        return new QuorateException(Reason.OTHER, "", null, Objects.requireNonNullElse(failure.getMessage(), failure.toString()), failure);
    }

    /** The first cause that is not Clojure's: what the program's own function threw, say. */
    private static Throwable behind(Throwable failure) {
        return failure instanceof ExceptionInfo ? behind(failure.getCause()) : failure;
    }

    static QuorateException invalid(String message) {
        return new QuorateException(Reason.INVALID, ":raft/invalid", null, message, null);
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
     * The reason as the manual names it.
     *
     * @return such as {@code :raft/unavailable}; empty for an exception that is none of Quorate's
     */
    public String code() {
        return code;
    }

    /** The id of a write that timed out; null if it had none yet, and for other failures. */
    String writeId() {
        return writeId;
    }
}
