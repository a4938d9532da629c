package quorate.spring;

import io.micrometer.observation.ObservationRegistry;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Executor;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import java.util.function.Supplier;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.beans.factory.SmartInitializingSingleton;
import org.springframework.boot.autoconfigure.AutoConfigurationPackages;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.boot.thread.Threading;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.util.ClassUtils;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QuorateException;

/** Runs the annotated methods. They start when the application is ready, and stop before all other beans. */
final class JobWorkers
        implements SmartInitializingSingleton,
                SmartLifecycle,
                DisposableBean,
                ApplicationListener<ApplicationReadyEvent> {
    private static final Log LOG = LogFactory.getLog(JobWorkers.class);

    private static final String PHASE_TIMEOUT = "spring.lifecycle.timeout-per-shutdown-phase";

    private static final Executor AFTER_SLOW_START = CompletableFuture.delayedExecutor(10, TimeUnit.SECONDS);

    private final KvStore store;
    private final QuorateProperties.Jobs properties;
    private final ConfigurableApplicationContext context;
    private final Watchdog watchdog;
    private final List<HandlerPool> pools = new ArrayList<>();
    private List<JobHandler> handlers = List.of();
    private ObservationRegistry observations = ObservationRegistry.NOOP;
    private Duration stopLimit = ChronoUnit.FOREVER.getDuration();
    private CompletableFuture<Void> stopped = new CompletableFuture<>();

    /** Completes when the latest stop has waited long enough. */
    private CompletableFuture<Void> stopping = CompletableFuture.completedFuture(null);

    private volatile boolean ready;
    private volatile boolean running;
    private volatile Thread closer;

    JobWorkers(
            KvStore store,
            QuorateProperties.Jobs properties,
            ConfigurableApplicationContext context,
            Watchdog watchdog) {
        this.store = store;
        this.properties = properties;
        this.context = context;
        this.watchdog = watchdog;
        // Only SpringApplication registers this bean, and only it announces readiness.
        ready = !properties.isWaitForRunners()
                || !context.getBeanFactory().containsSingleton("springApplicationArguments");
    }

    @Override
    public void afterSingletonsInstantiated() {
        handlers = new JobHandlerScanner(context.getBeanFactory()).scan();
        context.getBeanProvider(ObservationRegistry.class).ifUnique(registry -> observations = registry);
        // Draining ends by itself after the grace period.
        stopLimit = Binder.get(context.getEnvironment()).bind(PHASE_TIMEOUT, Duration.class).orElse(stopLimit);
        if (!handlers.isEmpty()) {
            ClosingOrder.insert(context.getBeanFactory(), "quorateDrainOnClose", new DrainOnClose());
        }
    }

    @Override
    public void onApplicationEvent(ApplicationReadyEvent event) {
        if (event.getApplicationContext() == context) {
            onReady();
        }
    }

    /** A failure must stop the startup. */
    @Override
    public boolean supportsAsyncExecution() {
        return false;
    }

    private synchronized void onReady() {
        if (!ready) {
            ready = true;
            if (running) {
                startPools();
            }
        }
    }

    @Override
    public synchronized void start() {
        if (running) {
            return;
        }
        if (ready) {
            startPools();
        } else if (!handlers.isEmpty()) {
            AFTER_SLOW_START.execute(() -> {
                if (running && !ready) {
                    LOG.warn("No jobs run yet, because the application is not ready. If one of its runners never"
                            + " returns, or waits for a job, set quorate.jobs.wait-for-runners=false.");
                }
            });
        }
        running = true;
    }

    private void startPools() {
        // Owners and queues first, so that an application that fails to start neither changes a schedule nor runs a
        // job. Opening a queue already stores its options.
        String application = applicationName();
        List<KeptSchedule> schedules = handlers.stream()
                .filter(handler -> handler.recurrence() != null)
                .map(handler -> setUp(handler, () -> KeptSchedule.of(store, handler, application)))
                .toList();
        List<JobQueue<?>> queues = handlers.stream()
                .<JobQueue<?>>map(handler -> setUp(handler, () -> handler.open(store)))
                .toList();
        schedules.forEach(schedule -> setUp(schedule.handler(), schedule::register));
        stopped = new CompletableFuture<>();
        Map<JobHandler, HandlerPool> byHandler = new IdentityHashMap<>();
        try {
            for (int i = 0; i < handlers.size(); i++) {
                HandlerPool pool = new HandlerPool(handlers.get(i), observations, watchdog);
                pool.start(queues.get(i), properties.getGracePeriod(), threadFactory(handlers.get(i)));
                pools.add(pool);
                byHandler.put(handlers.get(i), pool);
            }
        } catch (RuntimeException failure) {
            stopPools().join();
            throw failure;
        }
        KeptSchedule.watch(schedules, stopped, handler -> byHandler.get(handler).drain());
        if (properties.isKeepAlive() && !pools.isEmpty()) {
            List<HandlerPool> started = List.copyOf(pools);
            CompletableFuture<Void> end = stopped;
            Threads.start("quorate-keep-alive", false, () -> keepAlive(started, end));
        }
    }

    /** Applications without a name must differ too. Their package changes less often than their classes. */
    private String applicationName() {
        String name = context.getEnvironment().getProperty("spring.application.name", "").strip();
        if (name.isEmpty() && AutoConfigurationPackages.has(context.getBeanFactory())) {
            name = AutoConfigurationPackages.get(context.getBeanFactory()).stream().findFirst().orElse("");
        }
        return name.isEmpty() ? "application" : name;
    }

    private void keepAlive(List<HandlerPool> started, CompletableFuture<Void> end) throws InterruptedException {
        boolean web = ClassUtils.getAllInterfacesAsSet(context).stream()
                .anyMatch(type -> type.getName().endsWith("WebApplicationContext"));
        // A handler that has closed the context may be about to set the exit status.
        while (!end.isDone() || started.stream().anyMatch(pool -> pool.isHandlingOn(closer))) {
            if (!web && running && watchdog.problem() != null && Threads.hasMainReturned()) {
                System.exit(1);
            }
            Thread.sleep(100);
        }
    }

    private static <T> T setUp(JobHandler handler, Supplier<T> step) {
        try {
            return step.get();
        } catch (QuorateException | CompletionException failure) {
            Throwable cause = failure instanceof CompletionException ? failure.getCause() : failure;
            throw new IllegalStateException(
                    "Failed to set up the queue " + handler.queue() + " for "
                            + ClassUtils.getQualifiedMethodName(handler.method()) + ". " + cause.getMessage(),
                    cause);
        }
    }

    private ThreadFactory threadFactory(JobHandler handler) {
        boolean virtual = Threading.VIRTUAL.isActive(context.getEnvironment());
        Thread.Builder threads = virtual ? Thread.ofVirtual() : Thread.ofPlatform().daemon();
        return threads.name("quorate-work-" + handler.queue() + "-", 1).factory();
    }

    /** Blocks until the jobs have ended. {@link DrainingLifecycle} calls this before any bean is stopped. */
    @Override
    public void stop() {
        beginToStop().join();
    }

    /** Spring may destroy its beans without stopping them if the refresh fails late. */
    @Override
    public void destroy() {
        stop();
    }

    /** Stops them in parallel: all stop taking jobs at once, and share one grace period. */
    private synchronized CompletableFuture<Void> stopPools() {
        running = false;
        CompletableFuture<?>[] draining = pools.stream().map(HandlerPool::drain).toArray(CompletableFuture<?>[]::new);
        pools.clear();
        CompletableFuture<Void> end = stopped;
        return CompletableFuture.allOf(draining).thenRun(() -> end.complete(null));
    }

    /** Fails the job of a handler that is closing the context. Waits for a start in progress. */
    private synchronized CompletableFuture<Void> beginToStop() {
        if (running) {
            boolean closing = context.isClosed();
            closer = closing ? Thread.currentThread() : null;
            List<HandlerPool> started = List.copyOf(pools);
            // First, or another worker of this instance would take the failed job again.
            stopping = stopPools()
                    .thenApply(ignored -> true)
                    .completeOnTimeout(false, TimeUnit.MILLISECONDS.convert(stopLimit), TimeUnit.MILLISECONDS)
                    .thenAccept(JobWorkers::warnUnless);
            if (closing) {
                started.forEach(HandlerPool::failJobOfThisThread);
            }
        }
        return stopping;
    }

    private static void warnUnless(boolean drained) {
        if (!drained) {
            LOG.warn("Shutdown continues without waiting for the running jobs, because " + PHASE_TIMEOUT
                    + " has passed. Set it above quorate.jobs.grace-period.");
        }
    }

    /** Spring's executors become unusable on this event, which precedes the stopping of beans. */
    private final class DrainOnClose implements ApplicationListener<ContextClosedEvent> {
        @Override
        public void onApplicationEvent(ContextClosedEvent event) {
            if (event.getApplicationContext() == context) {
                stop();
            }
        }

        @Override
        public boolean supportsAsyncExecution() {
            return false;
        }
    }

    /** Waits for a start in progress, whose first workers may already be ending the application. */
    @Override
    public synchronized boolean isRunning() {
        return running;
    }
}
