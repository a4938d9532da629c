package quorate.java;

import java.time.Duration;
import java.time.Instant;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;

/**
 * A snapshot of a job, which does not claim it. See {@link JobQueue#jobs}.
 *
 * @param <T> the type of its value
 */
public final class JobInfo<T> {
    /** The states of an unfinished job. */
    public enum State {
        /** Waiting for a worker. */
        READY,
        /** Waiting for its due time or retry backoff, or {@link JobInfo#blocked blocked} by an earlier job. */
        DELAYED,
        /** Claimed by a worker. */
        HELD
    }

    private final Object inner;
    private final KeySpace keys;
    private final Function<Object, T> read;

    JobInfo(Object inner, KeySpace keys, Function<Object, T> read) {
        this.inner = inner;
        this.keys = keys;
        this.read = read;
    }

    /**
     * Returns the job's id.
     *
     * @return never null
     */
    public JobId id() {
        return new JobId(Clj.get(inner, "id"));
    }

    /**
     * Decodes the payload. If the codec throws, the other methods still work.
     *
     * @return the value
     */
    public T value() {
        return read.apply(Clj.payload(inner, "value"));
    }

    /**
     * Returns the job's state.
     *
     * @return the state when it was read
     */
    public State state() {
        return blocked() ? State.DELAYED : Clj.constant(inner, "state", State.class);
    }

    /**
     * Tests whether the job waits for an earlier one with the same {@link #key}.
     *
     * @return if true, the state is {@link State#DELAYED}
     */
    public boolean blocked() {
        return Clj.get(inner, "state") == Clj.key("blocked");
    }

    /**
     * Returns the job's ordering key.
     *
     * @return empty unless it was put with {@link JobOption#key}
     */
    public Optional<String> key() {
        return Optional.ofNullable(Clj.get(inner, "key")).map(keys::text);
    }

    /**
     * Returns the ordering key of a dead letter's job, which {@link JobQueue#retryDead()} restores.
     *
     * @return empty if this is not a dead letter, or its job had no key
     */
    public Optional<String> formerKey() {
        return Optional.ofNullable(Clj.get(inner, "former-key")).map(keys::text);
    }

    /**
     * Tests whether a {@link JobOption#successor successor} waits for this job to finish.
     *
     * @return true if there is one
     */
    public boolean hasSuccessor() {
        return Clj.flag(inner, "successor?");
    }

    /**
     * Counts the attempts so far.
     *
     * @return 0 for a new job
     */
    public int attempts() {
        return (int) Clj.number(inner, "attempts");
    }

    /**
     * Returns the remaining delay or backoff.
     *
     * @return empty unless the job is delayed by a duration
     */
    public Optional<Duration> dueIn() {
        return Clj.duration(inner, "due-in-ms");
    }

    /**
     * Returns the wall-clock due time.
     *
     * @return empty unless the job is delayed until an instant, or is blocked and not due yet
     */
    public Optional<Instant> dueAt() {
        return Optional.ofNullable(Clj.get(inner, "at"));
    }

    /**
     * Returns why the last attempt failed. For a dead letter, see {@link #deadReason}.
     *
     * @return such as an exception's class name and message; empty if no attempt has failed
     */
    public Optional<String> lastError() {
        return Optional.ofNullable(Clj.text(inner, "error"));
    }

    /**
     * Returns when the last attempt failed, or when a dead letter's job did.
     *
     * @return empty if no attempt has failed, or the last one {@link #crashed}
     */
    public Optional<Instant> failedAt() {
        return Optional.ofNullable(Clj.get(inner, "failed-at"));
    }

    /**
     * Tests whether the last attempt ended because its process exited or lost its session.
     *
     * @return true after a crash
     */
    public boolean crashed() {
        return Clj.flag(inner, "crashed?");
    }

    /**
     * Returns the server, client or HTTP worker that holds the job.
     *
     * @return its name or, if that is unknown here, its id; empty if the job is not held or its holder is anonymous
     */
    public Optional<String> holder() {
        return Optional.ofNullable(Clj.text(inner, "holder"));
    }

    /**
     * Returns when the job was claimed.
     *
     * @return empty if it is not held, or no time was recorded
     */
    public Optional<Instant> heldSince() {
        return Optional.ofNullable(Clj.get(inner, "held-since"));
    }

    /**
     * Returns a dead letter's reason without decoding its payload.
     *
     * @return empty if this is not a dead letter
     */
    public Optional<String> deadReason() {
        return Optional.ofNullable(Clj.get(inner, "value"))
                .filter(value -> value instanceof Map<?, ?> map
                        && map.containsKey(Clj.key("job"))
                        && map.containsKey(Clj.key("attempts")))
                .map(letter -> Clj.text(letter, "reason"));
    }

    /**
     * Returns the stack trace of the exception that made this a dead letter, with its causes.
     *
     * @return at most 8,192 characters; empty if none was stored, as after a timeout or a crash, or because the
     *     dead-letter queue already had 100 letters
     */
    public Optional<String> stackTrace() {
        return Optional.ofNullable(Clj.text(inner, "stack-trace"));
    }

    @Override
    public String toString() {
        return "JobInfo[id=" + id() + ", state=" + state() + ", attempts=" + attempts() + "]";
    }
}
