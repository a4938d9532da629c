package quorate.java;

import java.time.Duration;
import quorate.impl.Limits;

/** Argument checks. Clojure would accept null as a key or an absent option, and its errors name keywords. */
final class Args {
    /** Effectively forever, yet representable in nanoseconds. */
    private static final Duration LONGEST = Duration.ofDays(36_525);

    private Args() {}

    static void given(Object argument, String name) {
        if (argument == null) {
            throw new NullPointerException("The argument '" + name + "' cannot be null; pass a value.");
        }
    }

    static long atLeast(long least, long n, String what) {
        if (n < least) {
            throw QuorateException.invalid(what + " must be " + least + " or more, not " + n + ".");
        }
        return n;
    }

    /** The revision of a key, for a condition. */
    static long revision(long revision) {
        if (revision < 1) {
            throw QuorateException.invalid(
                    "No key has the revision " + revision + "; pass that of an Entry, or use ifAbsent.");
        }
        return revision;
    }

    /** Milliseconds, rounded up so that nothing ends early. */
    static long millis(Duration time) {
        if (time.isNegative()) {
            throw QuorateException.invalid("This duration must be zero or more, not " + time + ".");
        }
        return (time.compareTo(LONGEST) > 0 ? LONGEST : time).plusNanos(999_999).toMillis();
    }

    static long positiveMillis(Duration time) {
        if (time.isNegative() || time.isZero()) {
            throw QuorateException.invalid("This duration must be more than zero, not " + time + ".");
        }
        return millis(time);
    }

    /** For timeouts that may be negative, such as the time left until a deadline. */
    static long waitMillis(Duration time) {
        return time.isNegative() ? 0 : millis(time);
    }

    /** For one request to the cluster. */
    static long requestMillis(Duration time) {
        return Math.min(Limits.TIMEOUT_MS_MAX, positiveMillis(time));
    }
}
