package quorate.java;

import java.time.Duration;

/** How a queue treats its jobs. Use the same options everywhere. */
public final class QueueOption extends Option {
    private QueueOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * The most jobs that are not done. Then {@link JobQueue#put} waits, and at last fails with {@link QuorateException.Reason#FULL}.
     *
     * @param jobs more than zero
     * @return the option
     */
    public static QueueOption limit(long jobs) {
        return new QueueOption("limit", "limit/count", Args.atLeast(1, jobs, "limit"));
    }

    /**
     * The most bytes of jobs that are not done; see {@link #limit}.
     *
     * @param bytes more than zero
     * @return the option
     */
    public static QueueOption limitBytes(long bytes) {
        return new QueueOption("limitBytes", "limit/bytes", Args.atLeast(1, bytes, "limitBytes"));
    }

    /**
     * After so many attempts a job is dead.
     *
     * @param n more than zero; 5 without this option
     * @return the option
     */
    public static QueueOption attempts(int n) {
        return new QueueOption("attempts", "attempts", Args.atLeast(1, n, "attempts"));
    }

    /**
     * The pause after the first attempt that failed; it doubles each time.
     *
     * @param pause more than zero; a second without this option
     * @return the option
     */
    public static QueueOption retryAfter(Duration pause) {
        Args.given(pause, "pause");
        return new QueueOption("retryAfter", "retry-ms", Args.positiveMillis(pause));
    }

    /**
     * How long commands may take.
     *
     * @param time more than zero; without this option the server's {@code default-command-timeout}
     * @return the option
     */
    public static QueueOption timeout(Duration time) {
        Args.given(time, "time");
        return new QueueOption("timeout", "timeout-ms", Args.requestMillis(time));
    }
}
