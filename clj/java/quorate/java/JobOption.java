package quorate.java;

import java.time.Duration;
import java.time.Instant;

/** An option of {@link JobQueue#put}. */
public final class JobOption extends Option {
    private JobOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Delays the job's delivery.
     *
     * @param time must not be negative
     * @return the option
     */
    public static JobOption delay(Duration time) {
        Args.given(time, "time");
        return new JobOption("delay", "delay-ms", Args.millis(time));
    }

    /**
     * Sets the job's id, which makes the put idempotent while a job with that id exists.
     *
     * @param id a put refuses an empty one
     * @return the option
     */
    public static JobOption id(String id) {
        Args.given(id, "id");
        return new JobOption("id", "id", id);
    }

    /**
     * Makes the job due at a wall-clock time. Unlike a delay, an outage does not postpone it.
     *
     * @param time a time in the past means now
     * @return the option
     */
    public static JobOption at(Instant time) {
        Args.given(time, "time");
        return new JobOption("at", "at", time);
    }

    /**
     * Replaces a waiting job with the same {@link #id}. A job that a worker holds is not replaced.
     *
     * @return the option
     */
    public static JobOption replace() {
        return new JobOption("replace", "replace?", true);
    }

    /**
     * Like {@link #replace}, but if a worker holds the job, the value is kept as its successor and enqueued when the
     * job is acknowledged or dead-lettered. A job has at most one successor: a later one replaces it.
     *
     * @return the option
     * @see JobQueue#offerSuccessor
     */
    public static JobOption successor() {
        return new JobOption("successor", "successor?", true);
    }

    /**
     * Sets an ordering key. Jobs with the same key run one at a time, in the order in which the cluster received them,
     * across retries and crashes. Puts that wait for space in a full queue may be reordered, so wait for each put of a
     * key before sending the next.
     *
     * @param key not empty; EDN text in {@link KvStore#edn}
     * @return the option
     */
    public static JobOption key(String key) {
        Args.given(key, "key");
        return new JobOption("key", "key", key);
    }

    /**
     * Fences the put: it fails with {@link QuorateException.Reason#LOST} unless the lock is still held.
     *
     * @param grant the lock
     * @return the option
     */
    public static JobOption whileHeld(Grant grant) {
        Args.given(grant, "grant");
        return new JobOption("whileHeld", "while", grant.inner());
    }
}
