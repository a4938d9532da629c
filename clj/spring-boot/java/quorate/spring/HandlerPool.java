package quorate.spring;

import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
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
    private final Map<Thread, Job<?>> jobs = new ConcurrentHashMap<>();
    private final CompletableFuture<Void> drained = new CompletableFuture<>();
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
        options.add(WorkOption.onDrained(() -> drained.complete(null)));
        options.add(WorkOption.threadFactory(work -> factory.newThread(() -> supervise(work))));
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

    /**
     * Fails the job of the thread that is closing the context, if it has one. That job would otherwise end one instance
     * after the other for ever.
     */
    void failJobOfThisThread() {
        Job<?> job = jobs.get(Thread.currentThread());
        if (job != null) {
            CompletableFuture.supplyAsync(() -> job.fail("The handler shut the application down."), Runnable::run)
                    .thenCompose(failing -> failing)
                    .orTimeout(5, TimeUnit.SECONDS)
                    .exceptionally(failure -> {
                        LOG.warn("Failed to record that the job " + job.id() + " ended the application.", failure);
                        return null;
                    })
                    .join();
        }
    }

    /** Returns at once. A handler that outlasts the result keeps its job until the store closes. */
    CompletableFuture<Void> drain() {
        stopping = true;
        workers.close();
        return drained;
    }
}
