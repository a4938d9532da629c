package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Locale;
import java.util.Optional;
import java.util.OptionalLong;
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
    private static final IFn OFFER = Clj.function("quorate.queues", "offer!");
    private static final IFn JOBS = Clj.function("quorate.queues", "jobs");
    private static final IFn JOB = Clj.function("quorate.queues", "job");
    private static final IFn CANCEL = Clj.function("quorate.queues", "cancel!");
    private static final IFn RESCHEDULE = Clj.function("quorate.queues", "reschedule!");
    private static final IFn PURGE = Clj.function("quorate.queues", "purge!");
    private static final IFn DEAD_LETTERS = Clj.function("quorate.queues", "dead-letters");
    private static final IFn RETRY_DEAD = Clj.function("quorate.queues", "retry-dead!");
    private static final IFn PURGE_DEAD = Clj.function("quorate.queues", "purge-dead!");
    private static final IFn SCHEDULE = Clj.function("quorate.queues", "schedule!");
    private static final IFn UNSCHEDULE = Clj.function("quorate.queues", "unschedule!");
    private static final IFn SCHEDULES = Clj.function("quorate.queues", "schedules");
    private static final IFn CONFIGURE = Clj.function("quorate.queues", "configure!");
    private static final IFn OPTIONS = Clj.function("quorate.queues", "options");
    private static final IFn EXISTS = Clj.function("quorate.queues", "exists?");
    private static final IFn DELETE = Clj.function("quorate.queues", "delete!");
    private static final IFn RUN_SCHEDULE = Clj.function("quorate.queues", "run-schedule!");
    private static final IFn STATS = Clj.function("quorate.queues", "stats");
    private static final IFn PAUSE = Clj.function("quorate.queues", "pause!");
    private static final IFn RESUME = Clj.function("quorate.queues", "resume!");

    /**
     * Queue statistics from the local replica.
     *
     * @param jobs the number of unfinished jobs
     * @param bytes their total size
     * @param held the number of claimed jobs
     * @param dead the number of dead letters
     */
    public record State(long jobs, long bytes, long held, long dead) {}

    /**
     * A queue's stored options. See also {@link QueueControls}.
     *
     * @param attempts the attempts before a job is dead-lettered; the {@linkplain QueueOption#attempts default} does
     *     not limit jobs with an ordering key
     * @param retryAfter the initial retry backoff
     * @param limit the maximum number of unfinished jobs
     * @param limitBytes their maximum total size
     * @param deadLettersTo the name passed to {@link QueueOption#deadLettersTo}; {@link KvStore#edn} also shows the
     *     default name
     */
    public record Options(
            long attempts,
            Duration retryAfter,
            OptionalLong limit,
            OptionalLong limitBytes,
            Optional<String> deadLettersTo) {
        static Options of(KeySpace keys, Object options) {
            Object limit = Clj.get(options, "limit");
            Object dead = Clj.get(options, "dead");
            return new Options(
                    Clj.number(options, "attempts"),
                    Duration.ofMillis(Clj.number(options, "retry-ms")),
                    Clj.optionalNumber(limit, "count"),
                    Clj.optionalNumber(limit, "bytes"),
                    Optional.ofNullable(dead).filter(keys::shows).map(keys::text));
        }
    }

    private final Object queue;
    private final KeySpace keys;
    private final Function<T, Object> write;
    private final Function<Object, T> read;

    private JobQueue(Object queue, KeySpace keys, Function<T, Object> write, Function<Object, T> read) {
        this.queue = queue;
        this.keys = keys;
        this.write = write;
        this.read = read;
    }

    static <T> JobQueue<T> open(Object store, KeySpace keys, String name, Codec<T> codec, QueueOption... options) {
        Option.refuse(options, "pass it to configure", "unlimited", "defaultDeadLetters", "unlimitedConcurrency");
        Object queue = Clj.call(() -> QUEUE.invoke(store, keys.key(name), optionMap(keys, options)));
        return new JobQueue<>(queue, keys, job -> Bytes.write(codec, job), job -> Bytes.read(codec, job));
    }

    private static IPersistentMap optionMap(KeySpace keys, QueueOption[] options) {
        IPersistentMap map = Option.map(options);
        return map == null ? null : Clj.with(map, "dead", keys.lookup(Clj.get(map, "dead")));
    }

    private IPersistentMap putOptions(JobOption[] options) {
        IPersistentMap map = Option.map(options);
        return map == null ? null : Clj.with(map, "key", keys.lookup(Clj.get(map, "key")));
    }

    Object inner() {
        return queue;
    }

    Job<T> taken(Object job) {
        return new Job<>(job, keys, read);
    }

    /**
     * Appends a job. With the Spring Boot starter, a job that is put inside one of Spring's transactions waits for the
     * commit, and is cancelled by a rollback.
     *
     * @param value the payload
     * @param options such as a due time or an id
     * @return the job's id, once committed; null in a transaction, see {@link KvStore#atomically}
     */
    public CompletableFuture<String> put(T value, JobOption... options) {
        Args.given(value, "value");
        Args.given(options, "options");
        return Clj.then(() -> PUT.invoke(queue, write.apply(value), putOptions(options)), Object::toString);
    }

    /**
     * Like {@link #put}, but also reports whether a job with the same id existed.
     *
     * @param value the payload
     * @param options such as a due time or an id
     * @return the result, once committed; null in a transaction
     */
    public CompletableFuture<Offer> offer(T value, JobOption... options) {
        Args.given(value, "value");
        Args.given(options, "options");
        return Clj.then(() -> OFFER.invoke(queue, write.apply(value), putOptions(options)), Offer::of);
    }

    /**
     * Like {@link #offer} with {@link JobOption#successor}, but also reports whether the value became a successor.
     *
     * @param value the payload
     * @param options must include {@link JobOption#id}
     * @return the result, once committed; null in a transaction
     */
    public CompletableFuture<SuccessorOffer> offerSuccessor(T value, JobOption... options) {
        Args.given(value, "value");
        Args.given(options, "options");
        IPersistentMap all = Clj.with(options.length == 0 ? Clj.map() : putOptions(options), "successor?", true);
        return Clj.then(() -> OFFER.invoke(queue, write.apply(value), all), SuccessorOffer::of);
    }

    /**
     * Claims the first ready job, waiting if necessary. Cancel the future or interrupt its {@code get} to stop waiting.
     *
     * <p>To bound the wait, use {@link #poll}. A timed {@code get} does not end it: if the future is then dropped, it
     * may hold a job until it has been garbage collected. The job is then released, with a warning.
     *
     * @return the job, which the caller must close
     */
    public CompletableFuture<Job<T>> take() {
        return new Consumers(queue, null).take(this::taken);
    }

    /**
     * Claims the first ready job, waiting for a limited time.
     *
     * @param time a positive timeout; a ready job is found however short it is
     * @return the job, which must be closed, or empty if none became ready. Fails with a timeout if the cluster is
     *     unreachable
     */
    public CompletableFuture<Optional<Job<T>>> poll(Duration time) {
        return new Consumers(queue, null).poll(time, this::taken);
    }

    /**
     * Processes jobs in the background. A job is acknowledged when the worker has returned, and the writes to Quorate
     * that it began on its thread have ended. If the worker throws, or has not asked for the failure of such a write,
     * the job is retried and eventually dead-lettered. A worker that loses its job is interrupted. For several queues,
     * see {@link WorkerPool}.
     *
     * <p>Java discards any other future, as in {@code job -> client.sendAsync(job.value())}. Use {@link #workAsync}
     * for such a worker.
     *
     * @param threads the number of concurrent jobs
     * @param worker processes a job; it may acknowledge the job itself inside {@link KvStore#atomically}
     * @return a handle whose {@code close} stops taking jobs and waits for running ones; after ten seconds they are
     *     interrupted and requeued without counting the attempt
     */
    public Registration work(int threads, Action<Job<T>> worker) {
        return work(threads, worker, new WorkOption[0]);
    }

    /**
     * Like {@link #work(int, Action)}, with options.
     *
     * @param threads the number of concurrent jobs
     * @param worker processes a job
     * @param options such as a time limit for each job, or the grace period for closing
     * @return a handle that stops the workers; closing the store also does
     */
    public Registration work(int threads, Action<Job<T>> worker, WorkOption... options) {
        Args.given(worker, "worker");
        return new Consumers(queue, null).work(threads, Clj.action(this::taken, worker), options);
    }

    /**
     * Like {@link #work(int, Action, WorkOption...)}, but also waits for the stage that the worker returns, and retries
     * the job if that fails. The stage is cancelled if the job is lost, or at the end of the grace period.
     *
     * @param threads the number of concurrent jobs
     * @param worker starts processing a job
     * @param options such as a time limit for each job, or the grace period for closing
     * @return a handle that stops the workers; closing the store also does
     */
    public Registration workAsync(int threads, AsyncAction<Job<T>> worker, WorkOption... options) {
        Args.given(worker, "worker");
        return new Consumers(queue, null).work(threads, Clj.asyncAction(this::taken, worker), options);
    }

    /**
     * Returns the dead-letter queue. To inspect payloads that the codec rejects, open this queue with
     * {@link Codec#bytes}.
     *
     * @return an ordinary queue
     */
    public JobQueue<DeadLetter<T>> deadLetters() {
        return new JobQueue<>(
                Clj.call(() -> DEAD_LETTERS.invoke(queue)),
                keys,
                letter -> letter.written(write),
                letter -> DeadLetter.of(letter, read));
    }

    /**
     * Requeues the jobs of all this queue's dead letters, with their attempts reset. A letter stays if it is held, if
     * its job's id is in use again, or if it is a tick of a schedule that now skips because a job is unfinished.
     *
     * @return how many were requeued
     */
    public CompletableFuture<Long> retryDead() {
        Transactions.outside("retryDead");
        return Clj.then(() -> RETRY_DEAD.invoke(queue), Number::longValue);
    }

    /**
     * Requeues the job of one dead letter.
     *
     * @param letter the letter's own id, from listing {@link #deadLetters}
     * @return whether the job was requeued
     */
    public CompletableFuture<Boolean> retryDead(JobId letter) {
        Args.given(letter, "letter");
        Transactions.outside("retryDead");
        return Clj.then(() -> RETRY_DEAD.invoke(queue, letter.inner), (Number n) -> n.longValue() > 0);
    }

    /**
     * Like {@link #retryDead()}, for letters in a given queue, such as a former dead-letter queue.
     *
     * @param letters the queue to search
     * @param unverified whether to include letters that a producer or release 0.3.0 wrote, which could be forged
     * @return how many were requeued
     */
    public CompletableFuture<Long> retryDeadFrom(JobQueue<?> letters, boolean unverified) {
        Args.given(letters, "letters");
        Transactions.outside("retryDeadFrom");
        return Clj.then(
                () -> RETRY_DEAD.invoke(queue, Clj.map("from", letters.queue, "unverified?", unverified)),
                Number::longValue);
    }

    /**
     * Removes this queue's dead letters. In a shared dead-letter queue, those of other queues stay.
     *
     * @return how many were removed
     */
    public CompletableFuture<Long> purgeDead() {
        Transactions.outside("purgeDead");
        return Clj.then(() -> PURGE_DEAD.invoke(queue), Number::longValue);
    }

    /**
     * Lists jobs without claiming them. Blocks.
     *
     * @param after null for the first page, then {@link JobPage#next}
     * @param limit the maximum page size, at least 1
     * @return the page
     */
    public JobPage<T> jobs(String after, int limit) {
        return page(Clj.map(), after, limit);
    }

    /**
     * Lists the jobs in one state, except {@link #blockedJobs}. Blocks.
     *
     * @param state the state
     * @param after null for the first page, then {@link JobPage#next}
     * @param limit the maximum page size, at least 1
     * @return the page
     */
    public JobPage<T> jobs(JobInfo.State state, String after, int limit) {
        Args.given(state, "state");
        return page(Clj.map("state", Clj.key(state.name().toLowerCase(Locale.ROOT))), after, limit);
    }

    /**
     * Lists the jobs that wait for an earlier one with the same {@link JobOption#key}. Blocks.
     *
     * @param after null for the first page, then {@link JobPage#next}
     * @param limit the maximum page size, at least 1
     * @return the page
     */
    public JobPage<T> blockedJobs(String after, int limit) {
        return page(Clj.map("state", Clj.key("blocked")), after, limit);
    }

    /**
     * Lists the jobs with one ordering key, in the order in which they will run. Blocks.
     *
     * @param key as passed to {@link JobOption#key}
     * @param after null for the first page, then {@link JobPage#next}
     * @param limit the maximum page size, at least 1
     * @return the page
     */
    public JobPage<T> jobsWithKey(String key, String after, int limit) {
        Args.given(key, "key");
        return page(Clj.map("key", keys.key(key)), after, limit);
    }

    private JobPage<T> page(IPersistentMap filter, String after, int limit) {
        IPersistentMap all = Clj.with(filter, "after", after, "limit", Args.atLeast(1, limit, "limit"));
        Object page = Clj.call(() -> JOBS.invoke(queue, all));
        return new JobPage<>(Clj.list(Clj.get(page, "jobs"), this::listed), Clj.text(page, "next"));
    }

    private JobInfo<T> listed(Object job) {
        return new JobInfo<>(job, keys, read);
    }

    /**
     * Looks up a job without claiming it. Blocks.
     *
     * @param id the job's id
     * @return empty if it is finished or never existed
     */
    public Optional<JobInfo<T>> job(JobId id) {
        Args.given(id, "id");
        return Optional.ofNullable(Clj.call(() -> JOB.invoke(queue, id.inner))).map(this::listed);
    }

    /**
     * Removes a job and its successor. A worker that holds it can no longer finish it.
     *
     * @param id the job's id
     * @return whether it existed; null in a transaction
     */
    public CompletableFuture<Boolean> cancel(JobId id) {
        Args.given(id, "id");
        return Clj.then(() -> CANCEL.invoke(queue, id.inner), Boolean.class::cast);
    }

    /**
     * Makes a waiting job due after a delay.
     *
     * @param id the job's id
     * @param delay counted from now; must not be negative
     * @return false if the job is held or does not exist; null in a transaction
     */
    public CompletableFuture<Boolean> reschedule(JobId id, Duration delay) {
        Args.given(delay, "delay");
        return reschedule(id, JobOption.delay(delay));
    }

    /**
     * Makes a waiting job due at a wall-clock time.
     *
     * @param id the job's id
     * @param time a time in the past means now
     * @return false if the job is held or does not exist; null in a transaction
     */
    public CompletableFuture<Boolean> reschedule(JobId id, Instant time) {
        return reschedule(id, JobOption.at(time));
    }

    private CompletableFuture<Boolean> reschedule(JobId id, JobOption due) {
        Args.given(id, "id");
        return Clj.then(() -> RESCHEDULE.invoke(queue, id.inner, Option.map(due)), Boolean.class::cast);
    }

    /**
     * Removes all jobs that are not held, and all successors.
     *
     * @return how many were removed
     */
    public CompletableFuture<Long> purge() {
        Transactions.outside("purge");
        return Clj.then(() -> PURGE.invoke(queue), Number::longValue);
    }

    /**
     * Creates or replaces a recurring job, which the cluster enqueues once per tick. Missed ticks collapse into one
     * job. Idempotent, so every process can call it at startup.
     *
     * @param id identifies the schedule in this queue
     * @param value the payload of each job
     * @param recurrence the ticks
     * @return the next tick, once committed; null in a transaction
     */
    public CompletableFuture<Instant> schedule(String id, T value, Recurrence recurrence) {
        return schedule(id, value, recurrence, new ScheduleOption[0]);
    }

    /**
     * Like {@link #schedule(String, Object, Recurrence)}, with options.
     *
     * @param id identifies the schedule in this queue
     * @param value the payload of each job
     * @param recurrence the ticks
     * @param options replace those of an existing schedule
     * @return the next tick, once committed; null in a transaction
     */
    public CompletableFuture<Instant> schedule(String id, T value, Recurrence recurrence, ScheduleOption... options) {
        Args.given(id, "id");
        Args.given(value, "value");
        Args.given(recurrence, "recurrence");
        Args.given(options, "options");
        return Clj.then(
                () -> SCHEDULE.invoke(queue, keys.key(id), write.apply(value), Schedule.options(recurrence, options)),
                Instant.class::cast);
    }

    /**
     * Enqueues a recurring job now, without changing its next tick. Fails with {@link QuorateException.Reason#INVALID}
     * if there is no such schedule, and with {@link QuorateException.Reason#FULL} at once if the queue is full.
     *
     * @param id the schedule's id
     * @return the job's id, or empty if {@link ScheduleOption#skipIfUnfinished} prevents it; null in a transaction
     */
    public CompletableFuture<Optional<JobId>> runSchedule(String id) {
        Args.given(id, "id");
        return Clj.then(
                () -> RUN_SCHEDULE.invoke(queue, keys.key(id)), job -> Optional.ofNullable(job).map(JobId::new));
    }

    /**
     * Deletes a recurring job. Jobs that it has already enqueued stay.
     *
     * @param id the schedule's id
     * @return whether it existed; null in a transaction
     */
    public CompletableFuture<Boolean> unschedule(String id) {
        Args.given(id, "id");
        return Clj.then(() -> UNSCHEDULE.invoke(queue, keys.key(id)), Boolean.class::cast);
    }

    /**
     * Lists the recurring jobs, waiting for a quorum.
     *
     * @return the schedules, ordered by id
     */
    public List<Schedule<T>> schedules() {
        return Clj.list(Clj.call(() -> SCHEDULES.invoke(queue)), schedule -> new Schedule<>(schedule, keys, read));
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

    /**
     * Like {@link #state}, in more detail. The cost grows with the number of jobs that are not ready.
     *
     * @return the current statistics
     */
    public QueueStats stats() {
        return new QueueStats(Clj.call(() -> STATS.invoke(queue)));
    }

    /**
     * Stops deliveries to all consumers until {@link #resume}, even across restarts. Held jobs run on, puts are
     * accepted and schedules tick.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> pause() {
        Transactions.outside("pause");
        return Clj.then(() -> PAUSE.invoke(queue), paused -> null);
    }

    /**
     * Ends a {@link #pause}, if there is one.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> resume() {
        Transactions.outside("resume");
        return Clj.then(() -> RESUME.invoke(queue), resumed -> null);
    }

    /**
     * Changes the stored options for all processes, creating the queue if necessary.
     *
     * @param changes the options to set; the others stay as they are
     * @return the new options, once committed
     */
    public CompletableFuture<Options> configure(QueueOption... changes) {
        Args.given(changes, "changes");
        Transactions.outside("configure");
        Option.refuse(changes, "it belongs to a handle, so pass it when opening the queue", "timeout");
        return Clj.then(() -> CONFIGURE.invoke(queue, optionMap(keys, changes)), stored -> Options.of(keys, stored));
    }

    /**
     * Reads the stored options, waiting for a quorum.
     *
     * @return the options in effect
     */
    public Options options() {
        return Options.of(keys, Clj.call(() -> OPTIONS.invoke(queue)));
    }

    /**
     * Reads the stored options that {@link #options} omits, waiting for a quorum.
     *
     * @return the pause, the concurrency limit, and the cap and jitter of the backoff
     */
    public QueueControls controls() {
        return QueueControls.of(Clj.call(() -> OPTIONS.invoke(queue)));
    }

    /**
     * Tests whether the queue exists, waiting for a quorum.
     *
     * @return false until it is first written or configured, and after it is deleted
     */
    public boolean exists() {
        return (boolean) Clj.call(() -> EXISTS.invoke(queue));
    }

    /**
     * Deletes the queue with its jobs, schedules, options and default dead-letter queue. A later write creates it
     * again.
     *
     * @return whether it existed
     */
    public CompletableFuture<Boolean> delete() {
        Transactions.outside("delete");
        return Clj.then(() -> DELETE.invoke(queue), Boolean.class::cast);
    }

    /**
     * Compares the store, name and options with which two handles were opened. The codec does not count.
     *
     * @param other any object
     * @return whether it is such a handle
     */
    @Override
    public boolean equals(Object other) {
        return other instanceof JobQueue<?> that && queue == that.queue && keys == that.keys;
    }

    @Override
    public int hashCode() {
        return System.identityHashCode(queue);
    }
}
