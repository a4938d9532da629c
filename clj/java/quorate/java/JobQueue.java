package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * A work queue that delivers each job to one worker at a time. A claim lasts as long as the worker's session, so there
 * is no visibility timeout to tune. See {@link KvStore#queue}.
 *
 * <pre>{@code
 * try (Job<String> job = mail.take().get()) {
 *     send(job.value());
 *     job.done().get();
 * }
 * }</pre>
 *
 * @param <T> the type of the jobs
 */
public final class JobQueue<T> {
    private static final IFn QUEUE = Clj.function("quorate.queues", "queue");
    private static final IFn PUT = Clj.function("quorate.queues", "put!");
    private static final IFn TAKE = Clj.function("quorate.queues", "take!");
    private static final IFn WORK = Clj.function("quorate.queues", "work!");

    /**
     * Queue statistics from the local replica.
     *
     * @param jobs the number of unfinished jobs
     * @param bytes their total size
     * @param held the number of claimed jobs
     * @param dead the number of dead letters
     */
    public record State(long jobs, long bytes, long held, long dead) {}

    private final Object store;
    private final Object name;
    private final Object queue;
    private final Function<T, Object> write;
    private final Function<Object, T> read;

    private JobQueue(
            Object store, Object name, Function<T, Object> write, Function<Object, T> read, QueueOption... options) {
        this.store = store;
        this.name = name;
        this.queue = Clj.call(() -> QUEUE.invoke(store, name, Option.map(options)));
        this.write = write;
        this.read = read;
    }

    static <T> JobQueue<T> open(Object store, String name, Codec<T> codec, QueueOption... options) {
        return new JobQueue<>(store, name, job -> Bytes.write(codec, job), job -> Bytes.read(codec, job), options);
    }

    /**
     * Appends a job.
     *
     * @param value the payload
     * @param options a delay or an id
     * @return the job's id, once committed; null in a transaction, see {@link KvStore#atomically}
     */
    public CompletableFuture<String> put(T value, JobOption... options) {
        Args.given(value, "value");
        Args.given(options, "options");
        return Clj.then(() -> PUT.invoke(queue, write.apply(value), Option.map(options)), Object::toString);
    }

    /**
     * Claims the first ready job, waiting if necessary. Cancel the future or interrupt its {@code get} to stop waiting.
     *
     * @return the job, which the caller must close
     */
    public CompletableFuture<Job<T>> take() {
        Transactions.outside("take");
        return Clj.handedOver(() -> TAKE.invoke(queue), job -> new Job<>(job, read));
    }

    /**
     * Claims the first ready job, waiting for a limited time.
     *
     * @param time a positive timeout; a ready job is found however short it is
     * @return the job, which must be closed, or empty if none became ready. Fails with a timeout if the cluster is
     *     unreachable
     */
    public CompletableFuture<Optional<Job<T>>> poll(Duration time) {
        Args.given(time, "time");
        Transactions.outside("poll");
        return Clj.handedOver(
                () -> TAKE.invoke(queue, Clj.map("timeout-ms", Args.positiveMillis(time))),
                job -> Optional.ofNullable(job).map(taken -> new Job<>(taken, read)));
    }

    /**
     * Processes jobs in the background. A job is acknowledged when the worker returns. If the worker throws, the job is
     * retried and eventually dead-lettered.
     *
     * @param threads the number of concurrent jobs
     * @param worker processes a job; it may acknowledge the job itself inside {@link KvStore#atomically}
     * @return a handle whose {@code close} stops taking jobs and waits for running ones; after ten seconds they are
     *     interrupted and requeued
     */
    public Registration work(int threads, Action<Job<T>> worker) {
        Args.given(worker, "worker");
        Object workers = Clj.call(() -> WORK.invoke(
                queue,
                Clj.<Job<T>>action(job -> new Job<>(job, read), worker),
                Clj.map("threads", Args.atLeast(1, threads, "threads"))));
        return () -> Clj.close(workers);
    }

    /**
     * Returns the dead-letter queue.
     *
     * @return an ordinary queue
     */
    public JobQueue<DeadLetter<T>> deadLetters() {
        return new JobQueue<>(
                store,
                Clj.vector(name, Clj.key("dead")),
                letter -> letter.written(write),
                letter -> DeadLetter.of(letter, read));
    }

    /**
     * Returns statistics from the local replica.
     *
     * @return the current state
     */
    public State state() {
        Object state = Clj.call(((IDeref) queue)::deref);
        return new State(
                Clj.number(state, "count"),
                Clj.number(state, "bytes"),
                Clj.number(state, "held"),
                Clj.number(state, "dead"));
    }
}
