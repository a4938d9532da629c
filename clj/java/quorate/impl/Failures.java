package quorate.impl;

/** Explains exceptions without a message that occur while a state is written, read or hashed. */
public final class Failures {
    private Failures() {}

    /** {@code failure} if it has a useful message, otherwise an exception that it caused and that says what to do. */
    public static Throwable explained(Throwable failure) {
        // The JVM gives a stack overflow a message if it happens within a lock, which Clojure 1.12's sequences take.
        if (failure.getMessage() != null && !(failure instanceof StackOverflowError)) {
            return failure;
        }
        return new IllegalStateException(failure.getClass().getName() + advice(failure), failure);
    }

    private static String advice(Throwable failure) {
        if (failure instanceof StackOverflowError) {
            return ": the state probably contains a deeply nested lazy sequence, as built by calling concat, map or"
                    + " filter on the state for each entry. Realize it in the state machine, with into, mapv or doall.";
        }
        StackTraceElement[] frames = failure.getStackTrace();
        return (frames.length == 0 ? "" : " at " + frames[0])
                + ", without a message. Check the snapshot functions, :readers, :writers or codecs, and any lazy"
                + " sequences in the state. No other thread may modify the state.";
    }
}
