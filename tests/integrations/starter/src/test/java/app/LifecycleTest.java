package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.assertj.core.api.Assertions.fail;

import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.Consumer;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.ApplicationRunner;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.availability.ApplicationAvailability;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.SmartLifecycle;
import org.springframework.context.annotation.AnnotationConfigApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.PropertySource;
import org.springframework.scheduling.concurrent.ThreadPoolTaskExecutor;
import quorate.java.Codec;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.Token;
import quorate.spring.QuorateAutoConfiguration;
import quorate.spring.QuorateListener;
import quorate.spring.QuorateLockRegistry;
import quorate.spring.QuorateScheduled;

@ExtendWith(OutputCaptureExtension.class)
class LifecycleTest {
    private static final String SECRET = "a-secret-for-these-tests-0123456789";

    @TempDir
    Path files;

    private static JobQueue<String> queue(String name, String job) {
        JobQueue<String> queue = STORE.queue(name, Codec.text());
        queue.put(job).join();
        return queue;
    }

    /** Also a program, which must not load {@link Apps} and its cluster. */
    static class Service {
        final CountDownLatch began = new CountDownLatch(1);
        final CompletableFuture<Void> finish = new CompletableFuture<>();

        @Autowired
        ApplicationContext context;

        @QuorateListener(queue = "${queue}", attempts = "${attempts:}")
        void run(String job) {
            began.countDown();
            switch (job) {
                case "exit" -> {
                    context.getBean(QuorateLockRegistry.class).obtain("held-at-exit").lock();
                    Duration hour = Duration.ofHours(1);
                    context.getBean(LockProvider.class)
                            .lock(new LockConfiguration(Instant.now(), "held-at-exit", hour, Duration.ZERO))
                            .orElseThrow();
                    System.exit(3);
                }
                case "close" -> System.exit(SpringApplication.exit(context, () -> 4));
                case "ignore interrupts" -> finish.join();
                default -> {}
            }
        }

        @EventListener
        void exitIfAsked(AvailabilityChangeEvent<LivenessState> event) {
            boolean asked = context.getEnvironment().containsProperty("exit-if-broken");
            if (asked && event.getState() == LivenessState.BROKEN) {
                System.exit(1);
            }
        }

        public static void main(String[] arguments) {
            SpringApplication.run(new Class<?>[] {Service.class, Apps.OnlyQuorate.class}, arguments);
        }
    }

    private static String tool(String name) {
        return Path.of(System.getProperty("java.home"), "bin", name).toString();
    }

    private static String threadDump(Process process) throws IOException {
        Process jcmd = new ProcessBuilder(tool("jcmd"), Long.toString(process.pid()), "Thread.print")
                .redirectErrorStream(true)
                .start();
        return new String(jcmd.getInputStream().readAllBytes(), StandardCharsets.UTF_8);
    }

    private void assertExits(int status, String servers, String queue, String... options) throws Exception {
        assertExits(Service.class, status, servers, queue, options);
    }

    private void assertExits(Class<?> program, int status, String servers, String queue, String... options)
            throws Exception {
        Path log = files.resolve(queue + ".log");
        List<String> command = new ArrayList<>(List.of(
                tool("java"), "-cp", System.getProperty("java.class.path"), program.getName(),
                "--" + servers, "--queue=" + queue, "--quorate.jobs.grace-period=1h", "--quorate.locks.grace-period=1h",
                "--spring.lifecycle.timeout-per-shutdown-phase=1h"));
        command.addAll(List.of(options));
        Process process = new ProcessBuilder(command)
                .redirectErrorStream(true)
                .redirectOutput(log.toFile())
                .start();
        try {
            if (!process.waitFor(5, TimeUnit.MINUTES)) {
                fail("The application has not exited.\n" + Files.readString(log) + threadDump(process));
            }
            assertThat(process.exitValue()).as(Files.readString(log)).isEqualTo(status);
        } finally {
            process.destroyForcibly();
        }
    }

    @Test
    void aJobThatEndsTheApplicationUsesItsAttemptAndIsNotWaitedFor() throws Exception {
        for (var exit : Map.of("exit", 3, "close", 4).entrySet()) {
            JobQueue<String> queue = queue(exit.getKey(), exit.getKey());
            assertExits(exit.getValue(), Apps.servers(Apps.CLUSTER), exit.getKey(), "--attempts=1");
            until(() -> queue.stats().dead() == 1);
            assertThat(queue.deadLetters().jobs(null, 1).jobs().get(0).value().reason()).contains("shut the app");
        }
    }

    /** A program whose first workers exit while it is still starting the others. */
    static class Restarting {
        @QuorateListener(queue = "${queue}-a")
        void first(String job) {
            System.exit(5);
        }

        @QuorateListener(queue = "${queue}-b")
        void second(String job) {
            System.exit(5);
        }

        public static void main(String[] arguments) {
            var app = SpringApplication.run(new Class<?>[] {Restarting.class, Apps.OnlyQuorate.class}, arguments);
            app.stop();
            for (String name : List.of("${queue}-a", "${queue}-b")) {
                String queue = app.getEnvironment().resolvePlaceholders(name);
                app.getBean(KvStore.class).queue(queue, Codec.text()).put("exit").join();
            }
            app.getEnvironment().getPropertySources().addLast(new PropertySource<>("slow") {
                @Override
                public Object getProperty(String key) {
                    // The starter reads this before it starts each listener's workers.
                    if (key.equals("spring.threads.virtual.enabled")) {
                        LockSupport.parkNanos(TimeUnit.SECONDS.toNanos(1));
                    }
                    return null;
                }
            });
            app.start();
        }
    }

    @Test
    void aJobThatEndsTheApplicationDuringARestartIsNotWaitedFor() throws Exception {
        assertExits(Restarting.class, 5, Apps.servers(Apps.CLUSTER), "restarting");
    }

    @Test
    void theStoreDoesNotWaitForAHandlerThatSpringHasGivenUpOn() {
        JobQueue<String> queue = queue("given-up", "ignore interrupts");
        var app = client(Service.class).run("--queue=given-up",
                "--quorate.jobs.grace-period=1h", "--spring.lifecycle.timeout-per-shutdown-phase=0s");
        Service service = app.getBean(Service.class);
        try {
            until(() -> service.began.getCount() == 0);
            until(CompletableFuture.runAsync(app::close)::isDone);
            until(() -> queue.stats().ready() == 1);
        } finally {
            service.finish.complete(null);
        }
    }

    @Test
    void shutdownGrantsOneGracePeriodToAHandlerThatIgnoresInterrupts(CapturedOutput output) {
        JobQueue<String> queue = queue("stuck", "ignore interrupts");
        var app = client(Service.class).run(
                "--queue=stuck", "--quorate.jobs.grace-period=0s", "--spring.lifecycle.timeout-per-shutdown-phase=1h");
        Service service = app.getBean(Service.class);
        try {
            until(() -> service.began.getCount() == 0);
            until(CompletableFuture.runAsync(app::stop)::isDone);
            assertThat(queue.state().held()).isOne();
            app.close();
            // The store would say this after it had waited as well.
            assertThat(output).contains("still busy after the grace period").doesNotContain("ignored an interrupt");
            until(() -> queue.state().held() == 0);
        } finally {
            service.finish.complete(null);
        }
    }

    /** Has the default phase, in which the workers used to stop too. */
    static class Gateway implements SmartLifecycle {
        private volatile boolean running;

        @Override
        public void start() {
            running = true;
        }

        @Override
        public void stop() {
            running = false;
        }

        @Override
        public boolean isRunning() {
            return running;
        }
    }

    static class GatewayUser {
        final CountDownLatch began = new CountDownLatch(1);
        final CompletableFuture<Void> finish = new CompletableFuture<>();

        @Autowired
        Gateway gateway;

        @Autowired
        ThreadPoolTaskExecutor executor;

        @QuorateListener(queue = "uses-beans", attempts = "1")
        void run(String job) throws Exception {
            began.countDown();
            finish.get();
            assertThat(executor.submit(gateway::isRunning).get()).isTrue();
        }
    }

    /** Spring skips the listeners after one that throws, and publishes no event before it stops or pauses. */
    @Test
    void aRunningJobCanUseEveryBeanUntilItEndsHoweverTheContextStops() {
        Map<String, Consumer<ConfigurableApplicationContext>> ways = Map.of(
                "close", ConfigurableApplicationContext::close,
                "stop", ConfigurableApplicationContext::stop,
                "pause", ConfigurableApplicationContext::pause,
                "close with a failing listener", app -> {
                    app.addApplicationListener(event -> assertThat(event).isNotInstanceOf(ContextClosedEvent.class));
                    app.close();
                });
        Class<?>[] beans = {ThreadPoolTaskExecutor.class, Gateway.class, GatewayUser.class};
        ways.forEach((way, stop) -> assertJobOutlasts(way, client(beans).run("--quorate.jobs.grace-period=1h"), stop));

        var plain = new AnnotationConfigApplicationContext();
        Map<String, Object> values = Map.of("quorate.servers", Apps.CLUSTER.clientAddresses());
        plain.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", values));
        plain.register(beans);
        plain.register(QuorateAutoConfiguration.class);
        plain.refresh();
        assertJobOutlasts("stop without Spring Boot", plain, ConfigurableApplicationContext::stop);
    }

    private static void assertJobOutlasts(
            String way, ConfigurableApplicationContext app, Consumer<ConfigurableApplicationContext> stop) {
        JobQueue<String> queue = STORE.queue("uses-beans", Codec.text());
        queue.delete().join();
        queue.put("job").join();
        GatewayUser user = app.getBean(GatewayUser.class);
        Thread stopping = new Thread(() -> stop.accept(app));
        try (app) {
            try {
                until(() -> user.began.getCount() == 0);
                stopping.start();
                until(() -> stopping.getState().name().endsWith("WAITING"));
                assertThat(user.gateway.isRunning()).as(way).isTrue();
            } finally {
                user.finish.complete(null);
            }
            until(() -> !stopping.isAlive() && queue.stats().jobs() == 0);
            assertThat(queue.stats().completed()).as(way).isOne();
            assertThat(user.gateway.isRunning()).as(way).isFalse();
        }
    }

    static class Importer {
        final CountDownLatch began = new CountDownLatch(1);
        final CountDownLatch told = new CountDownLatch(3);

        @Autowired
        ApplicationContext context;

        @EventListener(ContextClosedEvent.class)
        void closing() {
            told.countDown();
        }

        @Bean
        ApplicationListener<ContextClosedEvent> lazyListener() {
            return event -> told.countDown();
        }

        @Bean
        ThreadPoolTaskExecutor unusedExecutor() {
            return new ThreadPoolTaskExecutor();
        }

        @Bean
        Executor vaguelyTypedExecutor() {
            return new ThreadPoolTaskExecutor() {};
        }

        @QuorateListener(queue = "stops-itself", attempts = "1")
        void run(String job) throws Exception {
            context.getBean("vaguelyTypedExecutor");
            began.countDown();
            told.await();
            for (String name : List.of("unusedExecutor", "vaguelyTypedExecutor")) {
                CompletableFuture.runAsync(() -> {}, context.getBean(name, Executor.class)).get();
            }
        }
    }

    @Test
    void theApplicationsListenersCanTellAJobToStop() {
        for (boolean lazy : List.of(false, true)) {
            JobQueue<String> queue = queue("stops-itself", "job");
            long before = queue.stats().completed();
            var app = client(Importer.class)
                    .run("--quorate.jobs.grace-period=30s", "--spring.main.lazy-initialization=" + lazy);
            Importer importer = app.getBean(Importer.class);
            app.addApplicationListener(event -> {
                if (event instanceof ContextClosedEvent) {
                    importer.told.countDown();
                }
            });
            until(() -> importer.began.getCount() == 0);
            app.close();
            until(() -> queue.stats().held() == 0);
            assertThat(queue.stats().completed()).as("lazy: " + lazy).isEqualTo(before + 1);
        }
    }

    @Test
    void aTaskThatOutlastsItsShedLockIsReported(CapturedOutput output) {
        try (var app = client().run()) {
            LockProvider locks = app.getBean(LockProvider.class);
            locks.lock(lockFor("in-time", Duration.ofHours(1))).orElseThrow().unlock();
            SimpleLock late = locks.lock(lockFor("late", Duration.ofMillis(1))).orElseThrow();
            until(() -> STORE.get("shedlock/late").join().isEmpty());
            late.unlock();
            assertThat(output).contains("The lock shedlock/late expired").doesNotContain("shedlock/in-time");
        }
    }

    private static LockConfiguration lockFor(String name, Duration atMost) {
        return new LockConfiguration(Instant.now(), name, atMost, Duration.ZERO);
    }

    private static void assertBreaks(ApplicationContext app, String problem) {
        until(() -> app.getBean(ApplicationAvailability.class).getLivenessState() == LivenessState.BROKEN);
        until(() -> ActuatorTest.health(app).matches("(?s)DOWN .*" + problem + ".*"));
    }

    @Test
    void aServiceThatCannotWorkFails() throws Exception {
        try (KvStore server = Quorate.kv("a")
                .directory(files.resolve("data"))
                .clients("127.0.0.1:0")
                .clientTokens(Token.of("app", SECRET).produceQueues("produced").administerQueues("administered"))
                .waitForCluster(Duration.ofMinutes(1))
                .open()) {
            String servers = "quorate.servers=" + server.cluster().clientAddress().orElseThrow();
            String token = "--quorate.token=" + SECRET;
            assertThatThrownBy(() -> client(Service.class).run("--" + servers, token, "--queue=produced"))
                    .hasMessageContaining("Failed to set up the queue produced");

            // An administrator may read the queue, so only taking a job shows that the grant is missing.
            server.queue("administered", Codec.text()).put("job").join();
            try (var app = withActuator(Service.class).run("--" + servers, token, "--queue=administered")) {
                assertBreaks(app, "The workers of the queue administered have stopped");
            }
            assertExits(1, servers, "administered", token);
            assertExits(1, servers, "administered", token, "--exit-if-broken");

            try (var app = withActuator().run("--" + servers, token)) {
                server.close();
                try (KvStore stranger = Quorate.kv("a")
                        .directory(files.resolve("stranger"))
                        .clients(servers.substring(servers.indexOf('=') + 1))
                        .clientTokens(Token.of("other", SECRET + "-other").admin())
                        .open()) {
                    assertBreaks(app, "store has closed");
                }
            }
        }
    }

    private static SpringApplicationBuilder withActuator(Class<?>... sources) {
        return Apps.unconfigured(sources).sources(Apps.Everything.class).properties("spring.jmx.enabled=true");
    }

    static class FailingRunner {
        @QuorateScheduled(name = "never-stored", every = "1h")
        void tick() {}

        @Bean
        ApplicationRunner runner() {
            return arguments -> {
                throw new IllegalStateException("The migration failed.");
            };
        }
    }

    @Test
    void anInstanceWhoseRunnerThrowsTouchesNoQueue() {
        JobQueue<String> queue = queue("untouched", "job");
        assertThatThrownBy(() -> client(Service.class, FailingRunner.class).run("--queue=untouched"))
                .hasStackTraceContaining("The migration failed.");
        assertThat(queue.stats().ready()).isOne();
        assertThat(STORE.queue("never-stored", Codec.text()).schedules()).isEmpty();
    }

    static class WaitingRunner {
        @Bean
        ApplicationRunner runner(Service service) {
            return arguments -> until(() -> service.began.getCount() == 0);
        }
    }

    @Test
    void jobsCanRunWithoutWaitingForReadiness() {
        JobQueue<String> queue = queue("early", "job");
        client(Service.class, WaitingRunner.class)
                .run("--queue=early", "--quorate.jobs.wait-for-runners=false")
                .close();
        queue("early", "job");
        try (var plain = new AnnotationConfigApplicationContext()) {
            Map<String, Object> values = Map.of("queue", "early", "quorate.servers", Apps.CLUSTER.clientAddresses());
            plain.getEnvironment().getPropertySources().addFirst(new MapPropertySource("test", values));
            plain.register(Service.class, QuorateAutoConfiguration.class);
            plain.refresh();
            until(() -> queue.stats().completed() == 2);
        }
    }

    interface Mailer {}

    abstract static class Listening {
        @QuorateListener(queue = "behind-interface")
        void run(String job) {}
    }

    static class RealMailer extends Listening implements Mailer {}

    static class LazyBeans {
        @Bean
        Mailer mailer() {
            return new RealMailer();
        }

        @Bean
        List<String> unrelated() {
            throw new IllegalStateException("This bean must stay lazy.");
        }
    }

    @Test
    void aLazyBeanThatIsDeclaredByItsInterfaceRuns() {
        JobQueue<String> queue = queue("behind-interface", "job");
        try (var app = client(LazyBeans.class).run("--spring.main.lazy-initialization=true")) {
            until(() -> queue.stats().completed() == 1);
        }
    }
}
