package quorate.java;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;

/**
 * Takes jobs from several queues of one store, each decoded by its own queue's codec. A queue that is paused or at its
 * concurrency limit is passed over. Immutable. To process the jobs in the background, use a {@link WorkerPool}.
 *
 * <pre>{@code
 * try (Job<String> job = QueueGroup.of(urgent, mail).take().get()) {
 *     send(job.value());
 *     job.done().get();
 * }
 * }</pre>
 *
 * @param <T> a common supertype of the jobs
 */
public final class QueueGroup<T> {
    private final List<JobQueue<? extends T>> queues;
    private final Consumers consumers;

    private QueueGroup(List<JobQueue<? extends T>> queues, List<Long> weights) {
        this.queues = queues;
        this.consumers = new Consumers(Clj.vector(queues.stream().map(JobQueue::inner).toArray()), weights);
    }

    /**
     * Groups queues in strict order: each job comes from the first queue that has one, so a backlog starves the queues
     * after it.
     *
     * @param queues one or more different queues, the most urgent first
     * @param <T> a common supertype of the jobs
     * @return the group
     */
    @SafeVarargs
    @SuppressWarnings("varargs")
    public static <T> QueueGroup<T> of(JobQueue<? extends T>... queues) {
        Args.given(queues, "queues");
        return of(Arrays.asList(queues));
    }

    /**
     * Like {@link #of(JobQueue...)}, for a list.
     *
     * @param queues one or more different queues, the most urgent first
     * @param <T> a common supertype of the jobs
     * @return the group
     */
    public static <T> QueueGroup<T> of(List<? extends JobQueue<? extends T>> queues) {
        Args.given(queues, "queues");
        queues.forEach(queue -> Args.given(queue, "queues"));
        Args.atLeast(1, queues.size(), "The number of queues");
        return new QueueGroup<T>(List.copyOf(queues), null);
    }

    /**
     * Replaces strict order with shares: each job comes from a queue chosen at random among those that have one, in
     * proportion to its weight.
     *
     * @param weights a positive weight for each queue, in the same order
     * @return a new group
     */
    public QueueGroup<T> weighted(int... weights) {
        Args.given(weights, "weights");
        if (weights.length != queues.size()) {
            throw QuorateException.invalid(
                    "Pass one weight for each queue: " + queues.size() + ", not " + weights.length + ".");
        }
        return new QueueGroup<>(
                queues, Arrays.stream(weights).mapToObj(weight -> Args.atLeast(1, weight, "weight")).toList());
    }

    /**
     * Like {@link JobQueue#take}. {@link Job#queueName} tells where the job came from.
     *
     * @return the job, which the caller must close
     */
    public CompletableFuture<Job<T>> take() {
        return consumers.take(this::taken);
    }

    /**
     * Like {@link JobQueue#poll}.
     *
     * @param time a positive timeout; a ready job is found however short it is
     * @return the job, which must be closed, or empty if none became ready
     */
    public CompletableFuture<Optional<Job<T>>> poll(Duration time) {
        return consumers.poll(time, this::taken);
    }

    // Safe, because a job only produces values.
    @SuppressWarnings("unchecked")
    private Job<T> taken(Object job) {
        return (Job<T>) queues.get(consumers.indexOf(job)).taken(job);
    }
}
