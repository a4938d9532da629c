package quorate.java;

import clojure.lang.IFn;
import java.util.List;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * Describes one pool of threads that serves several queues of one store, each with its own type and worker. Immutable.
 *
 * <pre>{@code
 * Registration workers = new WorkerPool()
 *         .add(payments, 3, job -> charge(job.value()))
 *         .add(mail, 1, job -> send(job.value()))
 *         .start(8, WorkOption.keepAlive());
 * }</pre>
 *
 * <p>Give a weight to all queues or to none. A queue that is paused or at its concurrency limit is passed over, and a
 * running job is never preempted. Priorities are not stored, so other pools may rank the same queues differently.
 */
public final class WorkerPool {
    private record Source(Object queue, Long weight, IFn handler) {}

    private final List<Source> sources;

    /** Creates a description without queues. */
    public WorkerPool() {
        this(List.of());
    }

    private WorkerPool(List<Source> sources) {
        this.sources = sources;
    }

    /**
     * Adds a queue in strict order: it is served only while those added before it have no job to deliver.
     *
     * @param queue a queue that is not in the pool yet
     * @param worker processes its jobs, as in {@link JobQueue#work(int, Action)}
     * @param <T> the type of its jobs
     * @return a new description
     */
    public <T> WorkerPool add(JobQueue<T> queue, Action<Job<T>> worker) {
        return with(queue, null, handler(queue, worker));
    }

    /**
     * Adds a queue with a share: each job comes from a queue chosen at random among those that have one, in proportion
     * to its weight.
     *
     * @param queue a queue that is not in the pool yet
     * @param weight must be positive
     * @param worker processes its jobs, as in {@link JobQueue#work(int, Action)}
     * @param <T> the type of its jobs
     * @return a new description
     */
    public <T> WorkerPool add(JobQueue<T> queue, int weight, Action<Job<T>> worker) {
        return with(queue, Args.atLeast(1, weight, "weight"), handler(queue, worker));
    }

    /**
     * Like {@link #add(JobQueue, Action)}, for a worker as in {@link JobQueue#workAsync}.
     *
     * @param queue a queue that is not in the pool yet
     * @param worker starts processing its jobs
     * @param <T> the type of its jobs
     * @return a new description
     */
    public <T> WorkerPool addAsync(JobQueue<T> queue, AsyncAction<Job<T>> worker) {
        return with(queue, null, asyncHandler(queue, worker));
    }

    /**
     * Like {@link #add(JobQueue, int, Action)}, for a worker as in {@link JobQueue#workAsync}.
     *
     * @param queue a queue that is not in the pool yet
     * @param weight must be positive
     * @param worker starts processing its jobs
     * @param <T> the type of its jobs
     * @return a new description
     */
    public <T> WorkerPool addAsync(JobQueue<T> queue, int weight, AsyncAction<Job<T>> worker) {
        return with(queue, Args.atLeast(1, weight, "weight"), asyncHandler(queue, worker));
    }

    private static <T> IFn handler(JobQueue<T> queue, Action<Job<T>> worker) {
        Args.given(queue, "queue");
        Args.given(worker, "worker");
        return Clj.action(queue::taken, worker);
    }

    private static <T> IFn asyncHandler(JobQueue<T> queue, AsyncAction<Job<T>> worker) {
        Args.given(queue, "queue");
        Args.given(worker, "worker");
        return Clj.asyncAction(queue::taken, worker);
    }

    private WorkerPool with(JobQueue<?> queue, Long weight, IFn handler) {
        if (!sources.isEmpty() && (sources.getFirst().weight() == null) != (weight == null)) {
            throw QuorateException.invalid("Give a weight to all queues of a pool, or to none for strict order.");
        }
        Source added = new Source(queue.inner(), weight, handler);
        return new WorkerPool(Stream.concat(sources.stream(), Stream.of(added)).toList());
    }

    /**
     * Starts the threads. Each call starts another pool.
     *
     * @param threads the number of concurrent jobs, from all queues together
     * @param options apply to all queues
     * @return a handle that stops the workers; closing the store also does
     */
    public Registration start(int threads, WorkOption... options) {
        if (sources.isEmpty()) {
            throw QuorateException.invalid("The pool has no queues; call start on the result of add.");
        }
        List<Long> weights = sources.stream().map(Source::weight).filter(Objects::nonNull).toList();
        Consumers consumers = new Consumers(
                Clj.vector(sources.stream().map(Source::queue).toArray()), weights.isEmpty() ? null : weights);
        return consumers.work(
                threads, Clj.fn(job -> sources.get(consumers.indexOf(job)).handler().invoke(job)), options);
    }
}
