package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;

import clojure.java.api.Clojure;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.assertj.core.util.Throwables;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.CommandLineRunner;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.context.ConfigurableApplicationContext;
import quorate.java.Backup;
import quorate.java.Codec;
import quorate.java.Edn;
import quorate.java.Grant;
import quorate.java.KvStore;
import quorate.java.QuorateException;
import quorate.java.SharedValue;
import quorate.java.Status;
import quorate.java.Token;
import quorate.spring.QuorateListener;
import quorate.spring.QuorateLockRegistry;
import quorate.spring.QuorateScheduled;

/**
 * What {@link PropertiesTest} observes. Each effect starts an application with one argument, and returns a test of
 * whether it shows. The applications of one property share an instance, and with it a server and its outage.
 */
final class Effects implements AutoCloseable {
    static final String SECRET = "the-token-of-this-test-0123456789";

    interface Effect {
        Callable<Boolean> prepare(Effects effects, String argument) throws Exception;
    }

    private interface Event {
        void happen() throws Exception;
    }

    private final Path files;
    private final List<Runnable> cleanups = new ArrayList<>();
    private final List<ConfigurableApplicationContext> applications = new ArrayList<>();
    private final List<Event> events = new ArrayList<>();
    private KvStore server;
    private String address;

    Effects(Path files) {
        this.files = files;
    }

    /** Causes the outages, once all applications run. */
    void happen() throws Exception {
        for (Event event : events) {
            event.happen();
        }
    }

    /** In parallel, because a client takes a while to close in an outage. */
    @Override
    public void close() {
        cleanups.forEach(Runnable::run);
        applications.stream()
                .map(app -> CompletableFuture.runAsync(app::close, task -> new Thread(task).start()))
                .toList()
                .forEach(CompletableFuture::join);
        if (server != null) {
            server.close();
        }
    }

    private ConfigurableApplicationContext start(SpringApplicationBuilder application, String... arguments) {
        ConfigurableApplicationContext app = application.run(arguments);
        applications.add(app);
        return app;
    }

    private static SpringApplicationBuilder bare() {
        return Apps.unconfigured(Apps.OnlyQuorate.class);
    }

    /** An application for this instance's own server. The first call opens that, and plans the {@code event}. */
    private SpringApplicationBuilder ofServer(Callable<KvStore.Builder> settings, Event event) throws Exception {
        if (server == null) {
            server = settings.call().open();
            address = server.cluster().clientAddress().orElseThrow();
            events.add(event);
        }
        return bare().properties("quorate.servers=" + address);
    }

    private KvStore storeBefore(Event event, String... arguments) throws Exception {
        return start(ofServer(() -> Apps.server(files.resolve("data")), event), arguments).getBean(KvStore.class);
    }

    private void outage() {
        server.close();
    }

    private void replaceServer(KvStore.Builder replacement) {
        server.close();
        server = replacement.clients(address).open();
    }

    private static Callable<Boolean> fact(boolean shown) {
        return () -> shown;
    }

    /** Any failure but the {@code refusal} fails the test. */
    private static boolean starts(SpringApplicationBuilder application, String argument, String refusal) {
        try {
            application.properties("logging.level.root=off").run(argument).close();
            return true;
        } catch (RuntimeException failure) {
            assertThat(failure).hasStackTraceContaining(refusal);
            return false;
        }
    }

    private static boolean isRefused(Runnable call) {
        try {
            call.run();
            return false;
        } catch (QuorateException refusal) {
            return true;
        }
    }

    private static Object status(KvStore store, String key) {
        // Java's status lacks these keys.
        return ((Map<?, ?>) Clojure.var("quorate.raft", "status").invoke(store.unwrap())).get(Edn.keyword(key));
    }

    private static String unique() {
        return UUID.randomUUID().toString();
    }

    Callable<Boolean> hasStore(String argument) {
        return fact(start(client(), argument).getBeanNamesForType(KvStore.class).length > 0);
    }

    Callable<Boolean> findsACluster(String argument) {
        return fact(starts(bare(), argument, "quorate.servers is not set"));
    }

    Callable<Boolean> isAdmitted(String argument) throws Exception {
        var application = ofServer(() -> Apps.server(files).clientTokens(Token.of("app", SECRET).admin()), () -> {});
        return fact(starts(application, argument, "token"));
    }

    Callable<Boolean> connectsWithTls(String argument) throws Exception {
        var application = ofServer(() -> Apps.tlsServer(files), () -> {});
        if (argument.endsWith("=")) {
            application.properties("quorate.connect-timeout=1s");
        }
        return fact(starts(application, argument, "TLS"));
    }

    /** The wildcard address does not count as loopback, but leads to the tests' own server there. */
    Callable<Boolean> connectsInPlainText(String argument) {
        String wildcard = Apps.servers(Apps.CLUSTER).replace("127.0.0.1", "0.0.0.0");
        return fact(starts(bare().properties(wildcard), argument, "insecure"));
    }

    Callable<Boolean> isNamedAda(String argument) {
        return fact(start(client(), argument).getBean(KvStore.class).status().name().equals("ada"));
    }

    Callable<Boolean> reachesTheGroupOrders(String argument) throws Exception {
        boolean first = server == null;
        var application = ofServer(() -> Apps.server(files), () -> {});
        if (first) {
            Clojure.var("quorate.raft", "start-group").invoke(server.unwrap(), "orders", Edn.read("{:machine :kv}"));
            server.put("in-the-main-store", new byte[1]).join();
        }
        return fact(start(application, argument).getBean(KvStore.class).get("in-the-main-store").join().isEmpty());
    }

    Callable<Boolean> stopsConnectingAfter321Ms(String argument) throws Exception {
        var application = ofServer(() -> Apps.server(files), this::outage).properties("logging.level.root=off");
        return () -> {
            try (var app = application.run(argument)) {
                throw new IllegalStateException("The application started without a server.");
            } catch (RuntimeException failure) {
                return Throwables.getStackTrace(failure).contains("321 ms");
            }
        };
    }

    Callable<Boolean> failsAWriteInAnOutage(String argument) throws Exception {
        KvStore store = storeBefore(this::outage, argument);
        CompletableFuture<Void> down = new CompletableFuture<>();
        events.add(() -> down.complete(null));
        return down.thenCompose(ignored -> store.put("key", new byte[1]))::isCompletedExceptionally;
    }

    Callable<Boolean> losesALockInAnOutage(String argument) throws Exception {
        Grant grant = storeBefore(this::outage, argument).acquire(unique()).join();
        return () -> !grant.held();
    }

    Callable<Boolean> discoversServers(String argument) {
        KvStore store = start(client(), argument).getBean(KvStore.class);
        return () -> status(store, "discovered") instanceof List<?> servers && !servers.isEmpty();
    }

    Callable<Boolean> joinsARestoredCluster(String argument) throws Exception {
        KvStore store = storeBefore(this::restore, argument);
        Object before = status(store, "cluster-id");
        return () -> store.status().leader() != null && !before.equals(status(store, "cluster-id"));
    }

    private void restore() throws IOException {
        server.cluster().backup(files.resolve("backup"));
        Backup.restore(files.resolve("backup"), files.resolve("restored"));
        replaceServer(Apps.server(files.resolve("restored")));
    }

    Callable<Boolean> throwsOnceFailed(String argument) throws Exception {
        KvStore store = storeBefore(
                () -> replaceServer(Apps.server(files.resolve("other")).clientTokens(Token.of("app", SECRET).admin())),
                argument);
        SharedValue<String> value = store.value("value", Codec.text(), "cached");
        events.add(() -> until(() -> store.status().role() == Status.Role.CLOSED));
        return () -> isRefused(value::get);
    }

    Callable<Boolean> readsInAnOutage(String argument) throws Exception {
        KvStore store = storeBefore(this::outage, argument, "--quorate.command-timeout=3s");
        SharedValue<String> value = store.value("value", Codec.text(), "cached");
        events.add(() -> until(() -> store.status().leader() == null));
        return () -> !isRefused(() -> store.atomically(value::get));
    }

    Callable<Boolean> keepsDataOverARestart(String argument) {
        long starts = 0;
        for (int i = 0; i < 2; i++) {
            try (var app = bare().run("--quorate.embedded.enabled=true", argument)) {
                starts = app.getBean(KvStore.class).add("starts", 1).join().orElseThrow();
            }
        }
        return fact(starts == 2);
    }

    static class Scheduled implements CommandLineRunner {
        @Value("${id}")
        String name;

        boolean storedBeforeRunners;

        @QuorateScheduled(name = "${id}", cron = "0 0 3 1 1 *")
        void tick() {}

        @Override
        public void run(String... arguments) {
            storedBeforeRunners = isStored(name);
        }
    }

    private static boolean isStored(String schedule) {
        return !STORE.queue(schedule, Codec.text()).schedules().isEmpty();
    }

    private Scheduled scheduled(String argument) {
        return start(client(Scheduled.class), argument, "--id=" + unique()).getBean(Scheduled.class);
    }

    Callable<Boolean> storesSchedules(String argument) {
        return fact(isStored(scheduled(argument).name));
    }

    Callable<Boolean> putsShopBeforeSchedules(String argument) {
        return fact(isStored("shop." + scheduled(argument).name));
    }

    Callable<Boolean> callsRunnersBeforeJobsStart(String argument) {
        return fact(!scheduled(argument).storedBeforeRunners);
    }

    Callable<Boolean> keepsTheJvmRunning(String argument) {
        Set<Thread> before = Thread.getAllStackTraces().keySet();
        try (var app = client(Scheduled.class).run(argument, "--id=" + unique())) {
            return fact(Thread.getAllStackTraces().keySet().stream()
                    .anyMatch(thread -> !thread.isDaemon() && !before.contains(thread)));
        }
    }

    Callable<Boolean> refusesConflictingListeners(String argument) {
        return fact(!starts(client(JobsTest.TwoTypes.class), argument, "both use the queue two-types"));
    }

    static class Busy {
        final CountDownLatch started = new CountDownLatch(1);
        final CountDownLatch finish = new CountDownLatch(1);
        volatile boolean interrupted;

        @QuorateListener(queue = "${id}")
        void run(String job) throws InterruptedException {
            started.countDown();
            try {
                finish.await();
            } catch (InterruptedException interrupt) {
                interrupted = true;
                throw interrupt;
            }
        }
    }

    /** Closes the application on a thread of its own. {@code release} ends what that may be waiting for. */
    private Thread shutDown(ConfigurableApplicationContext app, CountDownLatch release) {
        Thread closing = new Thread(app::close);
        closing.start();
        cleanups.add(() -> {
            release.countDown();
            until(() -> !closing.isAlive());
        });
        return closing;
    }

    Callable<Boolean> interruptsAJobAtShutdown(String argument) {
        String queue = unique();
        STORE.queue(queue, Codec.text()).put("job").join();
        var app = client(Busy.class).run(argument, "--id=" + queue, "--spring.lifecycle.timeout-per-shutdown-phase=2h");
        Busy busy = app.getBean(Busy.class);
        until(() -> busy.started.getCount() == 0);
        shutDown(app, busy.finish);
        return () -> busy.interrupted;
    }

    Callable<Boolean> abandonsALockAtShutdown(String argument) {
        var app = client().run(argument);
        Lock lock = app.getBean(QuorateLockRegistry.class).obtain(unique());
        CountDownLatch locked = new CountDownLatch(1);
        CountDownLatch release = new CountDownLatch(1);
        new Thread(() -> {
                    lock.lock();
                    locked.countDown();
                    until(() -> release.getCount() == 0);
                })
                .start();
        until(() -> locked.getCount() == 0);
        Thread closing = shutDown(app, release);
        return () -> !closing.isAlive();
    }

    Callable<Boolean> putsShopBeforeLocks(String argument) {
        String name = unique();
        Lock lock = start(client(), argument).getBean(QuorateLockRegistry.class).obtain(name);
        lock.lock();
        cleanups.add(lock::unlock);
        return STORE.fencedLock("shop." + name)::isLocked;
    }

    Callable<Boolean> putsShopBeforeShedLocks(String argument) {
        String name = unique();
        var configuration = new LockConfiguration(Instant.now(), name, Duration.ofMinutes(5), Duration.ZERO);
        cleanups.add(start(client(), argument).getBean(LockProvider.class).lock(configuration).orElseThrow()::unlock);
        return () -> STORE.get("shop." + name).join().isPresent();
    }
}
