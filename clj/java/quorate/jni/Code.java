package quorate.jni;

/**
 * The error codes, with the same stable numbers as in the Rust engine. The status of a completion record is 0 or one of
 * these numbers; a {@link QuorateException} has one.
 */
public enum Code {
    /** The node was closed, or is closing. */
    CLOSED(1),
    /** An argument or a configuration value is wrong. */
    INVALID(2),
    /** A bounded queue is full; nothing was accepted. */
    OVERLOADED(3),
    /** The entry is too large. */
    TOO_LARGE(4),
    /** The outcome did not arrive in time. The command may still commit. */
    TIMEOUT(5),
    /** This node does not lead, and forwarding is disabled. */
    NOT_LEADER(6),
    /** No quorum, or no leader, within the timeout: nothing was done. */
    UNAVAILABLE(7),
    /** The state machine failed on this command. */
    STATE_MACHINE(8),
    /** Reading or writing the disk failed. */
    IO(9),
    /** Data on disk is damaged: the message names file, offset and the way out. */
    CORRUPT(10),
    /** The other side belongs to another cluster, has an incompatible version, or is not the expected node. */
    REFUSED(11),
    /** The data directory is in use by another process. */
    LOCKED(12),
    /** The address is already in use. */
    ADDRESS_IN_USE(13),
    /** A membership change is impossible: the message says why. */
    MEMBERSHIP(14),
    /** The requested data was removed (a revision before the oldest, a purged index). */
    COMPACTED(15),
    /** A bug in Quorate: a panic was caught, or an invariant did not hold. */
    INTERNAL(16),
    /** A number was to be added to a value that is none, or the sum is too large; nothing was changed. */
    NO_NUMBER(17),
    /** The keys are in several partitions, and must be in one; nothing was done. */
    CROSS_PARTITION(18),
    /** The client's token is unknown, or lacks a right; nothing was done. */
    DENIED(19),
    /** A split has moved the keys to another partition. The engine retries there, so callers never see this. */
    MOVED(20),
    /** A transaction across partitions has locked the keys. The engine retries, so callers never see this. */
    BUSY(21);

    private final int number;

    Code(int number) {
        this.number = number;
    }

    /**
     * The number of this code in records and exceptions.
     *
     * @return the number, from 1 on
     */
    public int number() {
        return number;
    }

    /**
     * The code with a number.
     *
     * @param number a status or an exception's code
     * @return the code; {@link #INTERNAL} for an unknown number
     */
    public static Code of(int number) {
        for (Code code : values()) {
            if (code.number == number) {
                return code;
            }
        }
        return INTERNAL;
    }
}
