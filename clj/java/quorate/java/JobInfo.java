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
        /** Waiting for its due time or retry backoff. */
        DELAYED,
        /** Claimed by a worker. */
        HELD
    }

    private final Object inner;
    private final Function<Object, T> read;

    JobInfo(Object inner, Function<Object, T> read) {
        this.inner = inner;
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
        return Clj.constant(inner, "state", State.class);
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
     * @return empty unless the job is delayed until an instant
     */
    public Optional<Instant> dueAt() {
        return Optional.ofNullable(Clj.get(inner, "at"));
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

    @Override
    public String toString() {
        return "JobInfo[id=" + id() + ", state=" + state() + ", attempts=" + attempts() + "]";
    }
}
