package quorate.java;

import java.time.Duration;
import java.util.Optional;

/** A snapshot of a queue's statistics. See {@link JobQueue#stats}. */
public final class QueueStats {
    private final Object inner;

    QueueStats(Object inner) {
        this.inner = inner;
    }

    /**
     * Counts the unfinished jobs.
     *
     * @return the number in all states, including successors
     */
    public long jobs() {
        return Clj.number(inner, "count");
    }

    /**
     * Returns the total size of the unfinished jobs.
     *
     * @return the size in bytes
     */
    public long bytes() {
        return Clj.number(inner, "bytes");
    }

    /**
     * Counts the jobs that wait for a worker.
     *
     * @return the number, even if the queue is paused
     */
    public long ready() {
        return Clj.number(inner, "ready");
    }

    /**
     * Counts the jobs that wait for their due time or retry backoff.
     *
     * @return the number, excluding {@link #blocked} jobs
     */
    public long delayed() {
        return Clj.number(inner, "delayed");
    }

    /**
     * Counts the claimed jobs.
     *
     * @return the number in the whole cluster
     */
    public long held() {
        return Clj.number(inner, "held");
    }

    /**
     * Counts the jobs that wait for an earlier one with the same {@link JobOption#key}.
     *
     * @return the number for all keys
     */
    public long blocked() {
        return Clj.number(inner, "blocked");
    }

    /**
     * Counts the {@link JobOption#successor successors} that wait for their job to finish.
     *
     * @return at most one for each job
     */
    public long successors() {
        return Clj.number(inner, "successors");
    }

    /**
     * Counts the dead letters.
     *
     * @return the number in the dead-letter queue, which may be shared
     */
    public long dead() {
        return Clj.number(inner, "dead");
    }

    /**
     * Counts the acknowledged jobs.
     *
     * @return the total so far
     */
    public long completed() {
        return Clj.number(inner, "completed");
    }

    /**
     * Counts the attempts that were retried or dead-lettered.
     *
     * @return the total so far
     */
    public long failed() {
        return Clj.number(inner, "failed");
    }

    /**
     * Returns how long the first ready job has been due.
     *
     * @return empty if no job is ready, or its due time was not recorded
     */
    public Optional<Duration> oldestAge() {
        return Clj.duration(inner, "oldest-age-ms");
    }

    /**
     * Tests whether the queue is paused. An alert on the backlog should check this.
     *
     * @return true between {@link JobQueue#pause} and {@link JobQueue#resume}
     */
    public boolean paused() {
        return Clj.truth(inner, "paused?");
    }

    @Override
    public String toString() {
        return "QueueStats[ready=" + ready() + ", delayed=" + delayed() + ", held=" + held() + ", blocked=" + blocked()
                + ", successors=" + successors() + ", dead=" + dead() + ", completed=" + completed() + ", failed="
                + failed() + ", paused=" + paused() + "]";
    }
}
