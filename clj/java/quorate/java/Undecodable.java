package quorate.java;

import java.util.function.Supplier;
import quorate.java.QuorateException.Reason;

/** Handles stored values that this process cannot decode. */
final class Undecodable {
    private Undecodable() {}

    /** Stands in for an undecodable value, and equals no other. */
    private static final class Placeholder {
        @Override
        public boolean equals(Object other) {
            return other == this;
        }

        @Override
        public int hashCode() {
            return 0;
        }

        @Override
        public String toString() {
            return "<undecodable>";
        }
    }

    private static <T> T orElse(Supplier<? extends T> decode, Supplier<T> otherwise) {
        try {
            return decode.get();
        } catch (RuntimeException failure) {
            if (failure instanceof QuorateException known && known.reason() == Reason.INTERRUPTED) {
                throw failure;
            }
            return otherwise.get();
        }
    }

    /** For a value that is being replaced: being undecodable must not prevent that. */
    static <T> T orNull(Supplier<T> decode) {
        return orElse(decode, () -> null);
    }

    /** For a value that is only compared or printed. */
    static Object orPlaceholder(Supplier<?> decode) {
        return Undecodable.<Object>orElse(decode, Placeholder::new);
    }

    static boolean isPlaceholder(Object value) {
        return value instanceof Placeholder;
    }

    /**
     * Like {@link Bytes#read}, but a failure names the key and the {@code calls} that discard the value. A codec's own
     * exception keeps its type, and gets this as a suppressed exception.
     */
    static <T> T read(Codec<T> codec, Object stored, Object key, String calls) {
        try {
            return Bytes.read(codec, stored);
        } catch (RuntimeException failure) {
            String problem = "The value of " + Edn.write(key) + " cannot be decoded. ";
            String remedy = "To discard the value, call " + calls + ".";
            if (failure instanceof QuorateException known
                    && (known.reason() == Reason.UNDECODABLE || known.reason() == Reason.INVALID)) {
                String message = problem + withoutQuotedCause(known) + " " + remedy;
                throw known.reason() == Reason.INVALID
                        ? QuorateException.invalid(message, known.getCause())
                        : QuorateException.undecodable(message, known.getCause());
            }
            failure.addSuppressed(QuorateException.undecodable(problem + "Fix the codec. " + remedy));
            throw failure;
        }
    }

    /** The messages of parsers and constructors tend to quote the value. */
    private static String withoutQuotedCause(QuorateException failure) {
        Throwable cause = failure.getCause();
        return cause == null
                ? failure.getMessage()
                : failure.getMessage().replace(cause.toString(), "Cause: " + cause.getClass().getName() + ".");
    }
}
