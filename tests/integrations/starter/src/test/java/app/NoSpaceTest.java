package app;

import static app.Apps.client;
import static app.Apps.servers;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.ConfigurableApplicationContext;
import quorate.java.Codec;
import quorate.java.Expiry;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.Recurrence;
import quorate.java.Schedule;
import quorate.java.TestCluster;
import quorate.spring.QuorateListener;
import quorate.spring.QuorateScheduled;

/** What a service can do while the cluster is at its quota. */
@ExtendWith(OutputCaptureExtension.class)
class NoSpaceTest {
    private static final int QUOTA = 100_000;
    private static final Duration HOUR = Duration.ofHours(1);
    private static final TestCluster<KvStore> CLUSTER =
            TestCluster.start(1, name -> Quorate.kv(name).set("quota-bytes", QUOTA));
    private static final KvStore STORE = CLUSTER.connect().set("default-command-timeout", 60_000).open();

    static class Service {
        final AtomicInteger consumed = new AtomicInteger();

        @QuorateListener(queue = "backlog", attempts = "${attempts:3}", maxBackoff = "5m")
        void consume(String job) {
            consumed.incrementAndGet();
        }

        @QuorateScheduled(name = "${name}", every = "${every:1h}")
        void tick() {}
    }

    private static ConfigurableApplicationContext start(String... arguments) {
        return client(Service.class).properties(servers(CLUSTER)).run(arguments);
    }

    private static boolean hasRoom() {
        return STORE.put("probe", new byte[1]).handle((written, failure) -> failure == null).join();
    }

    private static void fill() {
        STORE.put("junk", new byte[QUOTA]).join();
        until(() -> !hasRoom());
    }

    @AfterEach
    void makeRoom() {
        STORE.delete("junk").join();
        until(NoSpaceTest::hasRoom);
    }

    @AfterAll
    static void stop() {
        CLUSTER.close();
    }

    private static List<Recurrence> stored(String name) {
        return STORE.queue(name, Codec.text()).schedules().stream().map(Schedule::recurrence).toList();
    }

    @Test
    void aServiceStartsAndDrainsTheBacklogThatFillsTheQuota(CapturedOutput output) {
        start("--name=same").close();
        STORE.queue("backlog", Codec.text()).put("x".repeat(QUOTA)).join();
        until(() -> !hasRoom());
        try (var app = start("--name=same", "--attempts=4")) {
            until(NoSpaceTest::hasRoom);
            assertThat(app.getBean(Service.class).consumed).hasValue(1);
            assertThat(STORE.queue("backlog", Codec.text()).options().attempts()).isEqualTo(4);
            assertThat(output).doesNotContain("The schedule same");
        }
    }

    @Test
    void newAndChangedSchedulesAreStoredWhenThereIsRoom(CapturedOutput output) {
        start("--name=changed").close();
        fill();
        try (var changed = start("--name=changed", "--every=2h");
                var added = start("--name=added")) {
            assertThat(output).containsPattern("WARN.*The schedule changed .* is not stored yet.*quota");
            assertThat(output).containsPattern("WARN.*The schedule added .* is not stored yet.*quota");
            makeRoom();
            until(() -> stored("changed").equals(List.of(Recurrence.every(Duration.ofHours(2)))));
            until(() -> stored("added").equals(List.of(Recurrence.every(HOUR))));
        }
    }

    @Test
    void aWaitingChangeYieldsToALaterOne(CapturedOutput output) {
        start("--name=overtaken").close();
        fill();
        try (var app = start("--name=overtaken", "--every=2h")) {
            STORE.queue("overtaken", Codec.text()).unschedule("overtaken").join();
            until(() -> output.getAll().contains("The schedule overtaken of " + Service.class.getName()
                    + ".tick is missing"));
            makeRoom();
            assertThat(stored("overtaken")).isEmpty();
        }
    }

    private static LockConfiguration lock(String name, Duration atMost, Duration atLeast) {
        return new LockConfiguration(Instant.now(), name, atMost, atLeast);
    }

    @Test
    void shedLockKeepsAndReleasesItsLocks(CapturedOutput output) {
        try (var app = start("--name=locks")) {
            LockProvider provider = app.getBean(LockProvider.class);
            SimpleLock extended = provider.lock(lock("extended", HOUR, Duration.ZERO)).orElseThrow();
            SimpleLock deleted = provider.lock(lock("deleted", HOUR, Duration.ZERO)).orElseThrow();
            STORE.delete("shedlock/deleted").join();
            assertThat(deleted.extend(HOUR, Duration.ZERO)).isEmpty();
            assertThat(output).containsPattern("WARN.*The lock shedlock/deleted expired or was deleted");

            SimpleLock atLeast = provider.lock(lock("at-least", HOUR, Duration.ofSeconds(5))).orElseThrow();
            fill();
            atLeast.unlock();
            assertThatThrownBy(() -> provider.lock(lock("new", HOUR, Duration.ZERO)))
                    .isInstanceOf(LockException.class)
                    .hasMessageContaining("quota");
            SimpleLock longer = extended.extend(HOUR.multipliedBy(5), Duration.ZERO).orElseThrow();
            assertThat(STORE.ttl("shedlock/extended").join().flatMap(Expiry::remaining).orElseThrow())
                    .isGreaterThan(HOUR);
            longer.unlock();
            assertThat(STORE.get("shedlock/extended").join()).isEmpty();
            until(() -> STORE.get("shedlock/at-least").join().isEmpty());
        }
    }
}
