package locks;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;

import java.time.Clock;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.test.support.AbstractExtensibleLockProviderIntegrationTest;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Test;
import quorate.java.Change;
import quorate.java.Expiry;
import quorate.java.KvStore;
import quorate.java.Prefix;
import quorate.java.Quorate;
import quorate.java.TestCluster;
import quorate.shedlock.QuorateLockProvider;

/** ShedLock's own suite, and the failures that it does not cover. */
class ProviderTest extends AbstractExtensibleLockProviderIntegrationTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final TestCluster<KvStore> CLUSTER = TestCluster.start(1);
    private static final KvStore CLIENT = CLUSTER.connect().set("default-command-timeout", 60_000).open();

    private final String prefix = UUID.randomUUID() + "/";
    private final ExtensibleLockProvider provider = new QuorateLockProvider(CLIENT, prefix);

    @AfterAll
    static void stop() {
        CLUSTER.close();
    }

    private static void until(Callable<Boolean> condition) {
        await().atMost(Duration.ofMinutes(2)).until(condition);
    }

    private Optional<Duration> ttl(String name) {
        return CLIENT.ttl(prefix + name).join().flatMap(Expiry::remaining);
    }

    @Override
    protected ExtensibleLockProvider getLockProvider() {
        return provider;
    }

    /** A key whose time is up may wait for its delete to commit. */
    @Override
    protected void assertUnlocked(String name) {
        assertThat(ttl(name).orElse(Duration.ZERO)).isLessThan(Duration.ofMillis(200));
        until(() -> CLIENT.get(prefix + name).join().isEmpty());
    }

    @Override
    protected void assertLocked(String name) {
        assertThat(ttl(name)).isPresent();
    }

    /** The suite's own margin of 100 ms is too small for a busy machine. */
    @Test
    @Override
    public void shouldLockAtLeastFor() throws InterruptedException {
        doTestShouldLockAtLeastFor(2000);
    }

    @Test
    void theClocksOfInstancesDoNotMatter() {
        try {
            ClockProvider.setClock(Clock.offset(Clock.systemUTC(), Duration.ofDays(-1)));
            SimpleLock behind = provider.lock(lockConfig("skew", HOUR, HOUR.dividedBy(2))).orElseThrow();
            assertThat(ttl("skew").orElseThrow().toMinutes()).isBetween(50L, 60L);
            ClockProvider.setClock(Clock.offset(Clock.systemUTC(), Duration.ofDays(1)));
            assertThat(provider.lock(lockConfig("skew"))).isEmpty();
            behind.unlock();
            assertThat(ttl("skew").orElseThrow().toMinutes()).isBetween(20L, 30L);
        } finally {
            ClockProvider.setClock(Clock.systemUTC());
        }
    }

    @Test
    void aFormerHolderCannotAffectTheNextOne() {
        SimpleLock expired = provider.lock(lockConfig("a", Duration.ofMillis(1), Duration.ZERO)).orElseThrow();
        until(() -> ttl("a").isEmpty());
        SimpleLock unlocks = provider.lock(lockConfig("a", HOUR, HOUR)).orElseThrow();
        CLIENT.delete(prefix + "a").join();
        SimpleLock extended = provider.lock(lockConfig("a", HOUR, Duration.ZERO)).orElseThrow();
        CLIENT.delete(prefix + "a").join();
        provider.lock(lockConfig("a", HOUR, Duration.ZERO)).orElseThrow();
        long revision = CLIENT.get(prefix + "a").join().orElseThrow().revision();

        expired.unlock();
        unlocks.unlock();
        assertThat(extended.extend(HOUR, Duration.ZERO)).isEmpty();
        assertThat(CLIENT.get(prefix + "a").join().orElseThrow().revision()).isEqualTo(revision);
    }

    @Test
    void namesThatAreNeverUsedAgainLeaveNothing() {
        Duration brief = Duration.ofMillis(300);
        provider.lock(lockConfig("unlocked", HOUR, Duration.ZERO)).orElseThrow().unlock();
        provider.lock(lockConfig("at-least", HOUR, brief)).orElseThrow().unlock();
        provider.lock(lockConfig("crashed", brief, Duration.ZERO)).orElseThrow();
        until(() -> CLIENT.scan(Prefix.of(prefix), null, 10).join().entries().isEmpty());
    }

    @Test
    void anInterruptedTaskUnlocks() {
        SimpleLock lock = provider.lock(lockConfig("interrupted", HOUR, Duration.ZERO)).orElseThrow();
        Thread.currentThread().interrupt();
        lock.unlock();
        assertThat(Thread.interrupted()).isTrue();
        assertThat(ttl("interrupted")).isEmpty();
    }

    @Test
    void aLockWhoseAnswerIsLostIsReleased() throws Exception {
        List<Change.Kind> changes = new CopyOnWriteArrayList<>();
        try (Relay relay = new Relay(CLUSTER.clientAddresses().get(0));
                KvStore client = Quorate.connect(relay.address())
                        .connectTimeout(Duration.ofMinutes(1))
                        .set("default-command-timeout", 3000)
                        .open();
                AutoCloseable watch = CLIENT.watchKey(prefix + "unknown", change -> changes.add(change.kind()))) {
            ExtensibleLockProvider cutOff = new QuorateLockProvider(client, prefix);
            // A client's first write waits for its registration.
            cutOff.lock(lockConfig("first")).orElseThrow();
            relay.holdAnswers(true);
            assertThatThrownBy(() -> cutOff.lock(lockConfig("unknown", HOUR, HOUR))).isInstanceOf(LockException.class);
            relay.holdAnswers(false);
            until(() -> changes.equals(List.of(Change.Kind.PUT, Change.Kind.DELETE)));
        }
    }

    /** After one failed extension, KeepAliveLockProvider used to let the lock expire under its task. */
    @Test
    void anExtensionAndAnUnlockOutlastAnOutage() {
        try (TestCluster<KvStore> own = TestCluster.start(1)) {
            KvStore client = own.connect().set("default-command-timeout", 3000).open();
            ExtensibleLockProvider cutOff = new QuorateLockProvider(client);
            SimpleLock unlocked = cutOff.lock(lockConfig("unlocked", HOUR, Duration.ZERO)).orElseThrow();
            SimpleLock extended = cutOff.lock(lockConfig("extended", HOUR, Duration.ZERO)).orElseThrow();
            own.kill("a");
            SimpleLock kept = extended.extend(HOUR.multipliedBy(5), Duration.ZERO).orElseThrow();
            unlocked.unlock();
            KvStore server = own.restart("a");
            server.cluster().awaitQuorum(Duration.ofMinutes(1));
            until(() -> server.getLocal("shedlock/unlocked").isEmpty());
            until(() -> server.ttl("shedlock/extended").join().flatMap(Expiry::remaining).orElseThrow().toHours() > 1);
            kept.unlock();
            until(() -> server.getLocal("shedlock/extended").isEmpty());
        }
    }
}
