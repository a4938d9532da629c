package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.until;

import clojure.lang.ExceptionInfo;
import clojure.lang.PersistentArrayMap;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Consumers of several queues, rolling deploys, and keeping the JVM alive. */
class WorkersTest {
    private static final JobId ID = JobId.of("id");

    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(1);

    enum OldChannel {
        MAIL
    }

    enum NewChannel {
        MAIL,
        PUSH
    }

    record OldNotice(OldChannel channel) {}

    record NewNotice(NewChannel channel) {}

    private static JobQueue<String> texts(TestCluster<KvStore> cluster, String name, String... values) {
        JobQueue<String> queue = cluster.node("a").queue(name, Codec.text());
        List.of(values).forEach(value -> queue.put(value).join());
        return queue;
    }

    private static JobQueue<Long> numbers(TestCluster<KvStore> cluster, String name, Long... values) {
        JobQueue<Long> queue = cluster.node("a").queue(name, Codec.number());
        List.of(values).forEach(value -> queue.put(value).join());
        return queue;
    }

    @Test
    void anOldVersionLeavesANewEnumConstantToTheNewVersion(TestCluster<KvStore> cluster) {
        JobQueue<NewNotice> updated =
                cluster.node("a").queue("deploy", Codec.record(NewNotice.class), QueueOption.attempts(1));
        JobQueue<OldNotice> old = cluster.client().queue("deploy", Codec.record(OldNotice.class));
        updated.put(new NewNotice(NewChannel.PUSH), JobOption.id("id")).join();
        updated.put(new NewNotice(NewChannel.MAIL)).join();

        List<String> seen = new CopyOnWriteArrayList<>();
        WorkOption patient = WorkOption.skipUndecodableFor(Duration.ofHours(1));
        Registration oldWorkers = old.work(1, job -> seen.add("old " + job.value().channel()), patient);
        until(() -> updated.stats().completed() == 1);
        assertEquals(0, updated.stats().dead());
        String error = updated.job(ID).orElseThrow().lastError().orElseThrow();
        assertTrue(error.contains("OldNotice"), error);

        Registration newWorkers = updated.work(1, job -> seen.add(job.value().channel() + " " + job.attempt()));
        until(() -> updated.stats().completed() == 2);
        assertEquals(List.of("old MAIL", "PUSH 1"), seen);
        assertEquals(0, updated.stats().failed());
        oldWorkers.close();
        newWorkers.close();
    }

    @Test
    void aJobThatNobodyCanDecodeEndsAsADeadLetter(TestCluster<KvStore> cluster) {
        for (int ms : new int[] {0, 300}) {
            JobQueue<String> producer = texts(cluster, "bound" + ms, "not a number");
            producer.configure(QueueOption.attempts(1)).join();
            AtomicInteger runs = new AtomicInteger();
            Action<Job<Long>> worker = job -> {
                runs.incrementAndGet();
                job.value();
            };
            WorkOption bound = WorkOption.skipUndecodableFor(Duration.ofMillis(ms));
            Registration workers = numbers(cluster, "bound" + ms).work(1, worker, bound);
            until(() -> producer.stats().dead() == 1);
            workers.close();
            assertEquals(ms > 0, runs.get() > 1);
        }
    }

    @Test
    void aCodecsExceptionReachesTheCallerUnchanged(TestCluster<KvStore> cluster) {
        texts(cluster, "unchanged", "x");
        ExceptionInfo failure = new ExceptionInfo("mine", PersistentArrayMap.EMPTY);
        Codec<String> failing = Codec.parsing(text -> {
            throw failure;
        });
        try (Job<String> job = cluster.node("a").queue("unchanged", failing).take().join()) {
            assertSame(failure, assertThrows(ExceptionInfo.class, job::value));
        }
    }

    @Test
    void aListingShowsACrash(TestCluster<KvStore> cluster) {
        JobQueue<String> queue = texts(cluster, "crash");
        queue.put("x", JobOption.id("id")).join();
        KvStore client = cluster.connect().set("session-ms", 3000).open();
        Job<String> job = client.queue("crash", Codec.text()).take().join();
        cluster.killClient(client);
        until(() -> queue.job(ID).orElseThrow().crashed());
        assertEquals(job.jobId(), queue.job(ID).orElseThrow().id());
        assertEquals(Optional.empty(), queue.job(ID).orElseThrow().failedAt());
    }

    @Test
    void aStrictPoolGivesEachQueueToItsOwnWorkerInOrder(TestCluster<KvStore> cluster) {
        JobQueue<String> low = texts(cluster, "strict-low", "a", "b");
        JobQueue<Long> high = numbers(cluster, "strict-high", 1L, 2L);
        List<Object> seen = new CopyOnWriteArrayList<>();
        Registration workers = new WorkerPool()
                .add(high, job -> seen.add(job.value() * 10))
                .add(low, job -> seen.add(job.value().concat("!")))
                .start(1);
        until(() -> seen.size() == 4);
        workers.close();
        assertEquals(List.of(10L, 20L, "a!", "b!"), seen);
    }

    // In these two tests, the light queue goes first once in two billion runs.
    @Test
    void aWeightedPoolFavoursTheHeavyQueue(TestCluster<KvStore> cluster) {
        List<Object> seen = new CopyOnWriteArrayList<>();
        Registration workers = new WorkerPool()
                .add(texts(cluster, "light", "a"), 1, job -> seen.add(job.value()))
                .add(numbers(cluster, "heavy", 1L), Integer.MAX_VALUE, job -> seen.add(job.value()))
                .start(1);
        until(() -> seen.size() == 2);
        workers.close();
        assertEquals(List.of(1L, "a"), seen);
    }

    @Test
    void aGroupTakesInOrderOrByWeight(TestCluster<KvStore> cluster) {
        QueueGroup<Object> strict = QueueGroup.of(texts(cluster, "one", "a", "b"), numbers(cluster, "two", 1L, 2L));
        QueueGroup<Object> weighted = strict.weighted(1, Integer.MAX_VALUE);
        assertEquals("a", strict.take().join().value());
        assertEquals(1L, weighted.take().join().value());
        Job<Object> job = weighted.poll(LONG).join().orElseThrow();
        assertEquals(List.of("two", 2L), List.of(job.queueName(), job.value()));
        assertEquals("b", weighted.poll(LONG).join().orElseThrow().value());
        assertEquals(Optional.empty(), strict.poll(Duration.ofMillis(20)).join());
    }

    @Test
    void badPoolsAndGroupsAreRefused(TestCluster<KvStore> cluster) {
        JobQueue<String> queue = texts(cluster, "bad");
        JobQueue<String> foreign = cluster.client().queue("foreign", Codec.text());
        WorkerPool pool = new WorkerPool().add(queue, Job::value);
        assertFails(Reason.INVALID, "no queues", () -> new WorkerPool().start(1));
        assertFails(Reason.INVALID, "to none", () -> pool.add(foreign, 1, Job::value));
        assertFails(Reason.INVALID, "same store", () -> pool.add(foreign, Job::value).start(1));
        assertFails(Reason.INVALID, "once", () -> QueueGroup.of(queue, queue).take());
        assertFails(Reason.INVALID, "number of queues", () -> QueueGroup.of());
        assertFails(Reason.INVALID, "one weight", () -> QueueGroup.of(queue).weighted(1, 2));
        assertFails(Reason.INVALID, "weight must", () -> QueueGroup.of(queue).weighted(0));
    }

    private static boolean keepsTheJvmAlive() {
        return Thread.getAllStackTraces().keySet().stream()
                .anyMatch(thread -> !thread.isDaemon() && thread.getName().contains("long-lived"));
    }

    @Test
    void workersKeepTheJvmAliveOnlyOnRequestAndUntilClosed(TestCluster<KvStore> cluster) {
        JobQueue<String> queue = texts(cluster, "long-lived");
        Registration daemons = queue.work(1, Job::value);
        assertFalse(keepsTheJvmAlive());
        Registration workers = queue.work(1, Job::value, WorkOption.keepAlive());
        try {
            assertTrue(keepsTheJvmAlive());
        } finally {
            workers.close();
            daemons.close();
        }
        until(() -> !keepsTheJvmAlive());
    }
}
