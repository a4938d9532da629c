package quorate.java;

import java.time.Duration;

/**
 * An option of a queue. All but {@link #timeout} are stored with the queue and apply to every process. The limits form
 * one setting: passing either replaces both.
 */
public final class QueueOption extends Option {
    private QueueOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Limits the number of unfinished jobs. At the limit, {@link JobQueue#put} waits and eventually fails with
     * {@link QuorateException.Reason#FULL}.
     *
     * @param jobs must be positive
     * @return the option
     */
    public static QueueOption limit(long jobs) {
        return new QueueOption("limit", "limit/count", Args.atLeast(1, jobs, "limit"));
    }

    /**
     * Like {@link #limit}, in bytes.
     *
     * @param bytes must be positive
     * @return the option
     */
    public static QueueOption limitBytes(long bytes) {
        return new QueueOption("limitBytes", "limit/bytes", Args.atLeast(1, bytes, "limitBytes"));
    }

    /**
     * Sets the number of attempts before a job is dead-lettered. By default a job gets 25, which last about 13 hours,
     * and one with an ordering key any number; five crashes make a dead letter of either. This option replaces all
     * three rules.
     *
     * @param n must be positive
     * @return the option
     */
    public static QueueOption attempts(int n) {
        return new QueueOption("attempts", "attempts", Args.atLeast(1, n, "attempts"));
    }

    /**
     * Sets the initial retry backoff, which doubles with each attempt.
     *
     * @param pause must be positive; defaults to one second
     * @return the option
     */
    public static QueueOption retryAfter(Duration pause) {
        Args.given(pause, "pause");
        return new QueueOption("retryAfter", "retry-ms", Args.positiveMillis(pause));
    }

    /**
     * Caps the retry backoff.
     *
     * @param pause at least {@link #retryAfter}; defaults to one hour
     * @return the option
     */
    public static QueueOption maxBackoff(Duration pause) {
        Args.given(pause, "pause");
        return new QueueOption("maxBackoff", "retry-max-ms", Args.positiveMillis(pause));
    }

    /**
     * Shortens each backoff at random, so that jobs that failed together do not all return together.
     *
     * @param fraction the most that is taken off, from 0 to 1, rounded to hundredths; defaults to 0.2
     * @return the option
     */
    public static QueueOption jitter(double fraction) {
        if (!(fraction >= 0 && fraction <= 1)) {
            throw QuorateException.invalid("jitter must be from 0 to 1, not " + fraction + ".");
        }
        return new QueueOption("jitter", "retry-jitter", fraction);
    }

    /**
     * Limits how many jobs are held at once in the whole cluster. Lowering the limit interrupts nothing.
     *
     * @param jobs from 1 to 1000; unlimited by default
     * @return the option
     */
    public static QueueOption concurrency(int jobs) {
        return new QueueOption("concurrency", "concurrency", Args.atLeast(1, jobs, "concurrency"));
    }

    /**
     * Undoes {@link #concurrency}. Only for {@link JobQueue#configure}.
     *
     * @return the option
     */
    public static QueueOption unlimitedConcurrency() {
        return new QueueOption("unlimitedConcurrency", "concurrency", null);
    }

    /**
     * Sets the timeout for commands.
     *
     * @param time must be positive; defaults to {@code default-command-timeout}
     * @return the option
     */
    public static QueueOption timeout(Duration time) {
        Args.given(time, "time");
        return new QueueOption("timeout", "timeout-ms", Args.requestMillis(time));
    }

    /**
     * Removes the limits. Only for {@link JobQueue#configure}.
     *
     * @return the option
     */
    public static QueueOption unlimited() {
        return new QueueOption("unlimited", "limit", null);
    }

    /**
     * Sends dead letters to another queue, which several queues may share.
     *
     * @param queue its name
     * @return the option
     */
    public static QueueOption deadLettersTo(String queue) {
        Args.given(queue, "queue");
        return new QueueOption("deadLettersTo", "dead", queue);
    }

    /**
     * Undoes {@link #deadLettersTo}. Only for {@link JobQueue#configure}.
     *
     * @return the option
     */
    public static QueueOption defaultDeadLetters() {
        return new QueueOption("defaultDeadLetters", "dead", null);
    }

    /**
     * Decides what happens to the stored options that this call omits. Without this option they stay, and opening
     * warns once of a stored limit that this process does not name. It is not stored itself, and never resumes a
     * paused queue.
     *
     * @param replace true to reset them, false to keep them silently
     * @return the option
     */
    public static QueueOption replaceOptions(boolean replace) {
        return new QueueOption("replaceOptions", "replace-options?", replace);
    }
}
