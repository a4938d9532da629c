package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * A job claimed by this process. If it is closed unfinished, or the process dies, it is retried.
 *
 * <p>The methods that finish it fail with {@link QuorateException.Reason#LOST} if the claim was lost. Inside
 * {@link KvStore#atomically} they are part of the transaction.
 *
 * @param <T> the type of its value
 */
public final class Job<T> implements AutoCloseable {
    private static final IFn DONE = Clj.function("quorate.queues", "done!");
    private static final IFn RETRY = Clj.function("quorate.queues", "retry!");
    private static final IFn DEAD = Clj.function("quorate.queues", "dead!");
    private static final IFn RELEASE = Clj.function("quorate.queues", "release!");
    private static final IFn HELD = Clj.function("quorate.queues", "held?");
    private static final IFn QUEUE_NAME = Clj.function("quorate.queues", "queue-name");
    private static final IFn DECODE = Clj.function("quorate.impl.queues.consuming.job", "decode");
    /** As in the engine, a number that is further from the present is not a tick, but part of an ordinary id. */
    private static final Duration TICKS_WITHIN = Duration.ofDays(20 * 366);

    private final Object inner;
    private final KeySpace keys;
    private final Function<Object, T> read;

    Job(Object inner, KeySpace keys, Function<Object, T> read) {
        this.inner = inner;
        this.keys = keys;
        this.read = read;
    }

    /**
     * Decodes the payload. If that throws and a worker then fails, the job is left to other processes without using an
     * attempt; see {@link WorkOption#skipUndecodableFor}.
     *
     * @return the value
     */
    @SuppressWarnings("unchecked")
    public T value() {
        // Only Quorate's own failures are translated; those of the codec reach the caller unchanged.
        Clj.call(((IDeref) inner)::deref);
        return (T) DECODE.invoke(inner, Clj.fn(read::apply));
    }

    /**
     * Returns the name of the queue that the job was taken from.
     *
     * @return as passed to {@link KvStore#queue}
     */
    public String queueName() {
        return keys.text(QUEUE_NAME.invoke(inner));
    }

    /**
     * The job's id, as {@link JobQueue#put} returned it.
     *
     * @return never null
     */
    public String id() {
        return Clj.text(inner, "id");
    }

    /**
     * Returns the id in the form that {@link JobQueue#job} and {@link JobQueue#cancel} accept.
     *
     * @return never null
     */
    public JobId jobId() {
        return new JobId(Clj.get(inner, "id"));
    }

    /**
     * Returns the tick for which a {@link JobQueue#schedule schedule} enqueued this job. It is the same in every
     * attempt, so it can serve as an idempotency key.
     *
     * @return the time of the tick or of {@link JobQueue#runSchedule}; empty for any other job, unless a Clojure
     *     program imitates a schedule with the id {@code [name epoch-millis]} and a time within twenty years of now
     */
    public Optional<Instant> tick() {
        return Clj.get(inner, "id") instanceof List<?> id && id.size() == 2 && id.get(1) instanceof Long millis
                ? Optional.of(Instant.ofEpochMilli(millis)).filter(Job::isNearThePresent)
                : Optional.empty();
    }

    private static boolean isNearThePresent(Instant time) {
        return Duration.between(time, Instant.now()).abs().compareTo(TICKS_WITHIN) <= 0;
    }

    /**
     * Tests whether this process still holds the job.
     *
     * @return false if it is finished or the claim may have been lost
     */
    public boolean held() {
        return (boolean) Clj.call(() -> HELD.invoke(inner));
    }

    /**
     * Returns the attempt number.
     *
     * @return 1 for the first
     */
    public int attempt() {
        return (int) Clj.number(inner, "attempt");
    }

    /**
     * Acknowledges the job and removes it from the queue. First waits for the writes that this thread has begun for the
     * job, and fails if one has failed unnoticed.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> done() {
        return Clj.then(() -> DONE.invoke(inner), ended -> null);
    }

    /**
     * Requeues the job after the queue's backoff, or dead-letters it if this was the last attempt.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> retry() {
        return Clj.then(() -> RETRY.invoke(inner), ended -> null);
    }

    /**
     * Requeues the job after a delay, or dead-letters it if this was the last attempt.
     *
     * @param pause the delay
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> retry(Duration pause) {
        Args.given(pause, "pause");
        return Clj.then(() -> RETRY.invoke(inner, Clj.map("delay-ms", Args.millis(pause))), ended -> null);
    }

    /**
     * Like {@link #retry()}, and records why the attempt failed.
     *
     * @param reason becomes the job's {@link JobInfo#lastError last error}, or the reason of its dead letter
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> fail(String reason) {
        Args.given(reason, "reason");
        return Clj.then(() -> RETRY.invoke(inner, Clj.map("reason", reason)), ended -> null);
    }

    /**
     * Moves the job to the {@link JobQueue#deadLetters dead letters}.
     *
     * @param reason any string
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> dead(String reason) {
        Args.given(reason, "reason");
        return Clj.then(() -> DEAD.invoke(inner, reason), ended -> null);
    }

    /**
     * Requeues the job without counting this attempt.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> release() {
        return Clj.then(() -> RELEASE.invoke(inner), ended -> null);
    }

    /**
     * Requeues the job after a delay without counting this attempt, for example because of a rate limit. Later jobs
     * with the same {@link JobOption#key} wait for it.
     *
     * @param delay must not be negative
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> postpone(Duration delay) {
        Args.given(delay, "delay");
        return postpone(JobOption.delay(delay));
    }

    /**
     * Like {@link #postpone(Duration)}, until a wall-clock time.
     *
     * @param time a time in the past means now
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> postpone(Instant time) {
        return postpone(JobOption.at(time));
    }

    private CompletableFuture<Void> postpone(JobOption due) {
        return Clj.then(() -> RELEASE.invoke(inner, Option.map(due)), ended -> null);
    }

    /**
     * Like {@link #retry()}, unless the job is finished. Has no effect on a worker's job, which the outcome of its
     * handler settles.
     */
    @Override
    public void close() {
        Clj.close(inner);
    }
}
