package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatIllegalArgumentException;

import java.lang.ref.WeakReference;
import java.time.Duration;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;
import org.springframework.integration.support.locks.LockRegistry;
import quorate.java.FencedLock;

class LockRegistryTest {
    private static LockRegistry<FencedLock> registry(ConfigurableApplicationContext app) {
        return app.getBeanProvider(new ParameterizedTypeReference<LockRegistry<FencedLock>>() {}).getObject();
    }

    @Test
    void instancesExcludeEachOther() throws Throwable {
        try (var first = client().run("--quorate.locks.prefix=shop/");
                var second = client().run("--quorate.locks.prefix=shop/")) {
            var ours = registry(first);
            var theirs = registry(second);
            ours.executeLocked(7, Duration.ofMinutes(1), () -> {
                assertThat(theirs.obtain("7").tryLock()).isFalse();
                assertThat(STORE.fencedLock("shop/7").isLocked()).isTrue();
                assertThat(ours.obtain("7").tryLock()).isTrue();
                ours.obtain(7L).unlock();
            });
            until(() -> !STORE.fencedLock("shop/7").isLocked());
            assertThatIllegalArgumentException().isThrownBy(() -> ours.obtain(new Object()));
        }
    }

    /** Closes the application, and returns once that waits in the given class. */
    private static Thread closeUntil(ConfigurableApplicationContext app, String className) {
        Thread closing = new Thread(app::close);
        closing.start();
        until(() -> Arrays.stream(closing.getStackTrace()).anyMatch(frame -> frame.getClassName().endsWith(className)));
        return closing;
    }

    @Test
    void shutdownWaitsForHeldLocks() {
        var app = client().run("--quorate.locks.grace-period=1h");
        Lock lock = registry(app).obtain("critical");
        lock.lock();
        Thread closing = closeUntil(app, "HeldLocks");
        assertThat(STORE.fencedLock("critical").isLocked()).isTrue();
        lock.unlock();
        until(() -> !closing.isAlive());
    }

    private static SimpleLock shedLock(ConfigurableApplicationContext app, String name) {
        var configuration = new LockConfiguration(Instant.now(), name, Duration.ofHours(1), Duration.ZERO);
        return app.getBean(LockProvider.class).lock(configuration).orElseThrow();
    }

    @Test
    void shutdownWaitsForShedLocksTasks() {
        var app = client().run("--quorate.locks.grace-period=1h");
        SimpleLock lock = shedLock(app, "late");
        Thread closing = closeUntil(app, "QuorateLockProvider");
        lock.unlock();
        until(() -> !closing.isAlive());
        assertThat(STORE.get("shedlock/late").join()).isEmpty();
    }

    @Test
    @ExtendWith(OutputCaptureExtension.class)
    void shutdownWarnsOfLocksThatOutlastTheGracePeriod(CapturedOutput output) {
        var app = client().run("--quorate.locks.grace-period=100ms");
        registry(app).obtain("forgotten").lock();
        shedLock(app, "forgotten");
        until(CompletableFuture.runAsync(app::close)::isDone);
        assertThat(output).contains("still hold locks", "[shedlock/forgotten] are still held");
    }

    @Test
    void itElectsOneLeaderAfterTheOther() {
        try (var first = client().run(); var second = client().run()) {
            var leader = new LockRegistryLeaderInitiator(registry(first), new DefaultCandidate());
            var standby = new LockRegistryLeaderInitiator(registry(second), new DefaultCandidate());
            leader.start();
            until(leader.getContext()::isLeader);
            standby.start();
            assertThat(standby.getContext().isLeader()).isFalse();
            leader.stop();
            until(standby.getContext()::isLeader);
            standby.stop();
        }
    }

    @Test
    void aHundredThousandNamesLeaveNothing() {
        try (var app = client().run("--quorate.locks.prefix=many/")) {
            List<WeakReference<Object>> used = use(registry(app));
            until(() -> {
                System.gc();
                return used.stream().allMatch(reference -> reference.refersTo(null));
            });
            until(() -> STORE.catalog().locks().stream().noneMatch(name -> name.startsWith("many/")));
        }
    }

    /** Locks only some, because each lock costs two commits. */
    private static List<WeakReference<Object>> use(LockRegistry<?> registry) {
        List<WeakReference<Object>> used = new ArrayList<>();
        for (int i = 0; i < 100_000; i++) {
            String key = "key-" + i;
            Lock lock = registry.obtain(key);
            if (i % 500 == 0) {
                lock.lock();
                lock.unlock();
            }
            used.add(new WeakReference<>(key));
            used.add(new WeakReference<>(lock));
        }
        return used;
    }
}
