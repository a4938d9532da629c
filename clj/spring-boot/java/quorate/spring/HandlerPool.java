package quorate.spring;

import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.Registration;
import quorate.java.WorkOption;

/** The running workers of one annotated method. */
final class HandlerPool {
    private static final Log LOG = LogFactory.getLog(HandlerPool.class);

    private final JobHandler handler;
    private final ObservationRegistry observations;
    private final Watchdog watchdog;
    private final List<Thread> threads = new CopyOnWriteArrayList<>();
    private final Map<Thread, Job<?>> jobs = new ConcurrentHashMap<>();
    private final Set<Thread> exiting = ConcurrentHashMap.newKeySet();
    private final AtomicInteger alive;
    private Registration workers;
    private volatile boolean stopping;

    HandlerPool(JobHandler handler, ObservationRegistry observations, Watchdog watchdog) {
        this.handler = handler;
        this.observations = observations;
        this.watchdog = watchdog;
        alive = new AtomicInteger(handler.threads());
    }

    void start(JobQueue<?> queue, Duration gracePeriod, ThreadFactory factory) {
        List<WorkOption> options = new ArrayList<>();
        options.add(WorkOption.gracePeriod(gracePeriod));
        options.add(WorkOption.detachOnClose());
        options.add(WorkOption.threadFactory(work -> {
            Thread thread = factory.newThread(() -> supervise(work));
            threads.add(thread);
            return thread;
        }));
        options.addAll(handler.workOptions());
        workers = queue.work(handler.threads(), this::run, options.toArray(WorkOption[]::new));
    }

    private void supervise(Runnable work) {
        try {
            work.run();
        } finally {
            if (alive.decrementAndGet() == 0 && !stopping) {
                watchdog.fail("The workers of the queue " + handler.queue() + " have stopped. Check that the token is"
                        + " valid and may consume this queue.");
            }
        }
    }

    private void run(Job<?> job) throws Exception {
        jobs.put(Thread.currentThread(), job);
        try {
            Observation.createNotStarted("quorate.jobs", observations)
                    .contextualName(handler.queue() + " process")
                    .lowCardinalityKeyValue("queue", handler.queue())
                    .<Exception>observeChecked(() -> handler.handle(job));
        } finally {
            jobs.remove(Thread.currentThread());
        }
    }

    boolean isHandlingOn(Thread thread) {
        return thread != null && jobs.containsKey(thread);
    }

    private static boolean isExiting(Thread thread, Thread closer) {
        return thread == closer || Threads.isInSystemExit(thread);
    }

    /**
     * Fails the jobs whose handlers are ending the application, which would otherwise end one instance after the other
     * for ever. {@code closer} is the thread that closes the context, or null.
     */
    private void failExitingJobs(Thread closer) {
        jobs.forEach((thread, job) -> {
            if (isExiting(thread, closer) && exiting.add(thread)) {
                CompletableFuture.supplyAsync(() -> job.fail("The handler shut the application down."), Runnable::run)
                        .thenCompose(failing -> failing)
                        .orTimeout(5, TimeUnit.SECONDS)
                        .exceptionally(failure -> {
                            LOG.warn("Failed to record that the job " + job.id() + " ended the application.", failure);
                            return null;
                        })
                        .join();
            }
        });
    }

    /** Returns at once. From then on, closing the store does not wait for these workers. */
    void close() {
        stopping = true;
        workers.close();
    }

    /** A worker without a job can end the application too, in a listener for the failure that it reports. */
    private boolean isWorthWaitingFor(Thread thread, Thread closer) {
        return thread.isAlive() && (jobs.containsKey(thread) ? !exiting.contains(thread) : !isExiting(thread, closer));
    }

    /** Waits for at most {@code limit}. A handler that is still running then keeps its job until the store closes. */
    void awaitEnd(Thread closer, Duration limit) throws InterruptedException {
        long began = System.nanoTime();
        failExitingJobs(closer);
        for (Thread thread : threads) {
            while (isWorthWaitingFor(thread, closer)) {
                if (limit.minusNanos(System.nanoTime() - began).isNegative()) {
                    LOG.warn("Shutdown continues without " + thread.getName() + ", which is still busy after the grace"
                            + " period. Its job is requeued when the store closes.");
                    break;
                }
                thread.join(100);
                failExitingJobs(closer);
            }
        }
    }
}
