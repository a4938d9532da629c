package quorate.spring;

import io.micrometer.observation.Observation;
import io.micrometer.observation.ObservationRegistry;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.core.task.VirtualThreadTaskExecutor;
import org.springframework.util.ClassUtils;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QuorateException;
import quorate.java.Registration;
import quorate.java.WorkOption;

/** Runs the annotated methods. In the last phase, it starts after all other beans and stops before them. */
final class JobWorkers implements SmartInitializingSingleton, SmartLifecycle {
    private static final Log LOG = LogFactory.getLog(JobWorkers.class);

    private final KvStore store;
    private final QuorateProperties.Jobs properties;
    private final ConfigurableApplicationContext context;
    private final List<Registration> pools = new ArrayList<>();
    private List<JobHandler> handlers = List.of();
    private ObservationRegistry observations = ObservationRegistry.NOOP;
    private volatile boolean running;

    JobWorkers(KvStore store, QuorateProperties.Jobs properties, ConfigurableApplicationContext context) {
        this.store = store;
        this.properties = properties;
        this.context = context;
    }

    @Override
    public void afterSingletonsInstantiated() {
        handlers = new JobHandlerScanner(context.getBeanFactory()).scan();
        context.getBeanProvider(ObservationRegistry.class).ifUnique(registry -> observations = registry);
    }

    @Override
    public synchronized void start() {
        if (running) {
            return;
        }
        // All queues first, so that no job runs in an application that then fails to start.
        List<JobQueue<?>> queues = handlers.stream().<JobQueue<?>>map(this::open).toList();
        try {
            for (int i = 0; i < handlers.size(); i++) {
                JobHandler handler = handlers.get(i);
                pools.add(queues.get(i).work(handler.threads(), job -> run(handler, job), options(handler)));
            }
        } catch (RuntimeException failure) {
            stop();
            throw failure;
        }
        running = true;
    }

    private JobQueue<?> open(JobHandler handler) {
        try {
            return handler.open(store);
        } catch (QuorateException | CompletionException failure) {
            Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
            throw new IllegalStateException(
                    "Failed to set up the queue " + handler.queue() + " for "
                            + ClassUtils.getQualifiedMethodName(handler.method()) + ". " + cause.getMessage(),
                    cause);
        }
    }

    private WorkOption[] options(JobHandler handler) {
        List<WorkOption> options = new ArrayList<>(List.of(WorkOption.gracePeriod(properties.getGracePeriod())));
        if (handler.timeout() != null) {
            options.add(WorkOption.timeout(handler.timeout()));
        }
        if (properties.isKeepAlive()) {
            options.add(WorkOption.keepAlive());
        }
        // Spring Boot's own test of this is in different packages in Boot 3 and 4.
        if (context.getEnvironment().getProperty("spring.threads.virtual.enabled", Boolean.class, false)
                && Runtime.version().feature() >= 21) {
            String prefix = "quorate-work-" + handler.queue() + "-";
            options.add(WorkOption.threadFactory(new VirtualThreadTaskExecutor(prefix).getVirtualThreadFactory()));
        }
        return options.toArray(WorkOption[]::new);
    }

    private void run(JobHandler handler, Job<?> job) throws Exception {
        Observation.createNotStarted("quorate.jobs", observations)
                .contextualName(handler.queue() + " process")
                .lowCardinalityKeyValue("queue", handler.queue())
                .<Exception>observeChecked(() -> handler.handle(job));
    }

    @Override
    public void stop() {
        closePools().join();
    }

    /** Does not block, so that Spring's timeout for the phase applies even to a handler that ignores its interrupt. */
    @Override
    public void stop(Runnable stopped) {
        closePools().whenComplete((done, failure) -> {
            if (failure != null) {
                LOG.warn("Failed to stop Quorate's workers.", failure);
            }
            stopped.run();
        });
    }

    /** Closes them in parallel: all stop taking jobs at once, and share one grace period. */
    private synchronized CompletableFuture<Void> closePools() {
        CompletableFuture<?>[] closing = pools.stream()
                .map(pool -> CompletableFuture.runAsync(pool::close, JobWorkers::startDaemon))
                .toArray(CompletableFuture<?>[]::new);
        pools.clear();
        running = false;
        return CompletableFuture.allOf(closing);
    }

    private static void startDaemon(Runnable task) {
        Thread thread = new Thread(task, "quorate-stop-workers");
        thread.setDaemon(true);
        thread.start();
    }

    @Override
    public boolean isRunning() {
        return running;
    }
}
