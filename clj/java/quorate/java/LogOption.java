package quorate.java;

import java.time.Duration;

/** How long a log keeps its entries, and how many. Use the same options everywhere. */
public final class LogOption extends Option {
    private LogOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Removes entries that are older, whoever has seen them. Without a {@code keep} option an entry stays until all readers have seen it.
     *
     * @param age more than zero
     * @return the option
     */
    public static LogOption keep(Duration age) {
        Args.given(age, "age");
        return new LogOption("keep", "keep/ms", Args.positiveMillis(age));
    }

    /**
     * Keeps only the last entries, whoever has seen the others.
     *
     * @param entries more than zero
     * @return the option
     */
    public static LogOption keep(long entries) {
        return new LogOption("keep", "keep/count", Args.atLeast(1, entries, "keep"));
    }

    /**
     * Keeps only the last entries that have so many bytes together, whoever has seen the others.
     *
     * @param bytes more than zero
     * @return the option
     */
    public static LogOption keepBytes(long bytes) {
        return new LogOption("keepBytes", "keep/bytes", Args.atLeast(1, bytes, "keepBytes"));
    }

    /**
     * The most entries that the slowest reader has not seen. Then {@link SharedLog#append} waits, and at last fails with {@link QuorateException.Reason#FULL}.
     *
     * @param entries more than zero
     * @return the option
     */
    public static LogOption limit(long entries) {
        return new LogOption("limit", "limit/count", Args.atLeast(1, entries, "limit"));
    }

    /**
     * The most bytes that the slowest reader has not seen; see {@link #limit}.
     *
     * @param bytes more than zero
     * @return the option
     */
    public static LogOption limitBytes(long bytes) {
        return new LogOption("limitBytes", "limit/bytes", Args.atLeast(1, bytes, "limitBytes"));
    }

    /**
     * How long commands may take.
     *
     * @param time more than zero; without this option the server's {@code default-command-timeout}
     * @return the option
     */
    public static LogOption timeout(Duration time) {
        Args.given(time, "time");
        return new LogOption("timeout", "timeout-ms", Args.requestMillis(time));
    }
}
