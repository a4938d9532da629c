package quorate.jni;

/**
 * The exception of all native methods: a code and details for programs, and a message for users.
 */
public final class QuorateException extends RuntimeException {
    private static final long serialVersionUID = 1L;

    /** The number of the code. */
    private final int code;

    /** An EDN map, or null. */
    private final String details;

    /**
     * An exception without details.
     *
     * @param code the number of a {@link Code}
     * @param message what happened and, if possible, what to do
     */
    public QuorateException(int code, String message) {
        this(code, message, null);
    }

    /** Called by the native library. */
    private QuorateException(int code, String message, String details) {
        super(message);
        this.code = code;
        this.details = details;
    }

    /**
     * An exception with a cause.
     *
     * @param code the kind of failure
     * @param message what happened and, if possible, what to do
     * @param cause the cause; may be null
     */
    public QuorateException(Code code, String message, Throwable cause) {
        super(message, cause);
        this.code = code.number();
        this.details = null;
    }

    /**
     * What the failure is about, so that nobody has to parse the message.
     *
     * @return an EDN map, see {@code native/base/src/error/details.rs}; null if there are no details
     */
    public String details() {
        return details;
    }

    /**
     * The kind of failure, as a number.
     *
     * @return the number of a {@link Code}
     */
    public int code() {
        return code;
    }

    /**
     * The kind of failure.
     *
     * @return the code
     */
    public Code kind() {
        return Code.of(code);
    }
}
