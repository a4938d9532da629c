package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import clojure.lang.RT;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * A queue of jobs, each for one worker of one program of the cluster. A job belongs to a program as long as that lives, so nobody has to guess a time after which another one
 * may have it. See {@link KvStore#queue}.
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
     * What is in a queue, as this program knows it.
     *
     * @param jobs that are not done
     * @param bytes of these
     * @param held how many of them programs have
     * @param dead the number of dead letters
     */
    public record State(long jobs, long bytes, long held, long dead) {}

    private final Object store;
    private final Object name;
    private final Object queue;
    private final Function<T, Object> write;
    private final Function<Object, T> read;

    private JobQueue(Object store, Object name, Function<T, Object> write, Function<Object, T> read, QueueOption... options) {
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
     * Puts a job at the end of the queue.
     *
     * @param value what is to be done
     * @param options a delay, an id
     * @return the job's id, when a majority has it on disk; null in a transaction, see {@link KvStore#atomically}
     */
    public CompletableFuture<String> put(T value, JobOption... options) {
        Args.given(value, "value");
        Args.given(options, "options");
        return Clj.then(() -> PUT.invoke(queue, write.apply(value), Option.map(options)), Object::toString);
    }

    /**
     * Takes the first job that is ready, and waits for one if need be. Cancelling the future ends the wait, and so does an interrupt in its {@code get}.
     *
     * @return the job; close it
     */
    public CompletableFuture<Job<T>> take() {
        Transactions.outside("take");
        return Clj.handedOver(() -> TAKE.invoke(queue), job -> new Job<>(job, read));
    }

    /**
     * Takes the first job that is ready.
     *
     * @param time more than zero. A job that is ready is found however short it is
     * @return the job, which must be closed, or empty if there was none in time. Fails with a timeout if the cluster cannot be asked
     */
    public CompletableFuture<Optional<Job<T>>> poll(Duration time) {
        Args.given(time, "time");
        Transactions.outside("poll");
        return Clj.handedOver(() -> TAKE.invoke(queue, Clj.map("timeout-ms", Args.positiveMillis(time))),
                job -> Optional.ofNullable(job).map(taken -> new Job<>(taken, read)));
    }

    /**
     * Gives each job to a worker. When that returns, the job is done; when it throws, the job is tried again, and at last it is dead.
     *
     * @param threads so many jobs at the same time
     * @param worker does the job. It may end it itself, with its effects in one transaction, see {@link KvStore#atomically}
     * @return closing it takes no more jobs, and waits for those that run; after ten seconds it interrupts them, and they go back
     */
    public Registration work(int threads, Action<Job<T>> worker) {
        Args.given(worker, "worker");
        Object workers = Clj.call(() -> WORK.invoke(queue, Clj.<Job<T>>action(job -> new Job<>(job, read), worker), Clj.map("threads", Args.atLeast(1, threads, "threads"))));
        return () -> Clj.close(workers);
    }

    /**
     * The jobs of this queue that were given up.
     *
     * @return a queue like any other
     */
    public JobQueue<DeadLetter<T>> deadLetters() {
        return new JobQueue<>(store, RT.vector(name, Clj.key("dead")), letter -> letter.written(write), letter -> DeadLetter.of(letter, read));
    }

    /**
     * What is in the queue, without asking others.
     *
     * @return the state of this moment
     */
    public State state() {
        Object state = Clj.call(((IDeref) queue)::deref);
        return new State(Clj.number(state, "count"), Clj.number(state, "bytes"), Clj.number(state, "held"), Clj.number(state, "dead"));
    }
}
