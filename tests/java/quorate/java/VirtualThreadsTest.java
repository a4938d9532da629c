package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.sun.management.HotSpotDiagnosticMXBean;
import java.lang.management.ManagementFactory;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import jdk.management.VirtualThreadSchedulerMXBean;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/**
 * Blocks thousands of virtual threads in the API. With few carriers, any wait that pins one is a deadlock, because the
 * thread that would end the wait is virtual too.
 */
class VirtualThreadsTest {
    private static final int THREADS = 2000;
    private static final int GROUPS = 100;
    private static final Duration LIMIT = Duration.ofMinutes(10);

    private interface Task {
        void run(int number) throws Exception;
    }

    @Test
    @Timeout(value = 12, unit = TimeUnit.MINUTES)
    void theyBlockWithoutADeadlock() throws Exception {
        var scheduler = ManagementFactory.getPlatformMXBean(VirtualThreadSchedulerMXBean.class);
        int carriers = scheduler.getParallelism();
        scheduler.setParallelism(2);
        try {
            everyFeature();
        } finally {
            scheduler.setParallelism(carriers);
        }
    }

    private void everyFeature() throws Exception {
        // The cluster starts on a virtual thread too, and each feature loads its classes on many at once.
        together("a cluster", 1, number -> {
            try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> Quorate.kv(name)
                    .set("default-command-timeout", LIMIT.toMillis())
                    .set("session-ms", 600_000)
                    .set("log-level", "error"))) {
                KvStore client = cluster.client();
                keys(client);
                transactions(client);
                locks(cluster.node("a"), client);
                jobs(client);
                entries(cluster.node("a"));
            }
        });
    }

    private void keys(KvStore store) throws Exception {
        SharedMap<Long> map = store.map("map", Codec.number());
        together("keys and maps", THREADS, number -> {
            String key = "key" + number;
            store.put(key, key.getBytes(StandardCharsets.UTF_8)).get();
            assertEquals(key, new String(store.get(key).join().orElseThrow().value(), StandardCharsets.UTF_8));
            map.merge("sum" + number % GROUPS, 1L, Long::sum);
        });
        assertEquals((long) THREADS, map.values().stream().mapToLong(Long::longValue).sum());
    }

    private void transactions(KvStore store) throws Exception {
        SharedMap<Long> from = store.map("from", Codec.number());
        SharedMap<Long> to = store.map("to", Codec.number());
        SharedValue<Long> phase = store.value("phase", Codec.number(), 0L);
        AtomicInteger left = new AtomicInteger(THREADS);
        together("transactions", THREADS, number -> {
            // Pairs of threads conflict.
            String account = "account" + number / 2;
            store.atomically(() -> {
                from.put(account, from.getOrDefault(account, 0L) - 1);
                return to.put(account, to.getOrDefault(account, 0L) + 1);
            });
            if (left.decrementAndGet() == 0) {
                phase.set(1L).get();
            }
            assertTrue(phase.await(value -> value == 1, LIMIT));
        });
        assertEquals(Set.of(-2L), Set.copyOf(from.values()));
        assertEquals(Set.of(2L), Set.copyOf(to.values()));
        assertEquals(THREADS / 2, to.size());
    }

    private void locks(KvStore member, KvStore client) throws Exception {
        AtomicInteger[] holders = new AtomicInteger[GROUPS];
        Arrays.setAll(holders, group -> new AtomicInteger());
        together("locks", THREADS, number -> {
            int group = number % GROUPS;
            Lock lock = number < THREADS / 2 ? member.lock("lock" + group) : client.fencedLock("lock" + group);
            lock.lock();
            try {
                assertEquals(1, holders[group].incrementAndGet());
                // The thread may continue on another carrier, and must still own the lock.
                Thread.sleep(1);
                assertTrue(lock.tryLock());
                lock.unlock();
                holders[group].decrementAndGet();
            } finally {
                lock.unlock();
            }
        });
    }

    private void jobs(KvStore store) throws Exception {
        JobQueue<Long> queue = store.queue("jobs", Codec.number());
        CountDownLatch waiting = new CountDownLatch(THREADS);
        Set<Long> done = ConcurrentHashMap.newKeySet();
        together("jobs", 2 * THREADS, number -> {
            if (number < THREADS) {
                Future<Job<Long>> taking = queue.take();
                waiting.countDown();
                try (Job<Long> job = taking.get()) {
                    done.add(job.value());
                    job.done().get();
                }
            } else {
                waiting.await();
                queue.put((long) number).get();
            }
        });
        assertEquals(THREADS, done.size());
    }

    private void entries(KvStore store) throws Exception {
        SharedLog<String> log = store.log("entries", Codec.text());
        CountDownLatch open = new CountDownLatch(GROUPS);
        together("log readers", GROUPS + 1, number -> {
            if (number < GROUPS) {
                try (LogReader<String> reader = log.reader("reader" + number)) {
                    open.countDown();
                    assertEquals("entry", reader.iterator().next());
                }
            } else {
                open.await();
                log.append("entry").get();
            }
        });
    }

    /** Runs {@code task} on {@code count} virtual threads that start together. */
    private void together(String what, int count, Task task) throws Exception {
        CountDownLatch ready = new CountDownLatch(count);
        List<Future<?>> running = new ArrayList<>();
        long began = System.nanoTime();
        for (int i = 0; i < count; i++) {
            int number = i;
            FutureTask<?> work = new FutureTask<>(() -> {
                ready.countDown();
                ready.await();
                task.run(number);
                return null;
            });
            running.add(work);
            Thread.startVirtualThread(work);
        }
        try {
            for (Future<?> thread : running) {
                thread.get(began + LIMIT.toNanos() - System.nanoTime(), TimeUnit.NANOSECONDS);
            }
        } catch (TimeoutException e) {
            throw new AssertionError("Virtual threads are stuck in " + what + "; see " + dumpThreads(), e);
        }
    }

    /** Unlike other thread dumps, this one has the virtual threads. */
    private static Path dumpThreads() throws Exception {
        Path file = Files.createTempDirectory("quorate-virtual-threads").resolve("threads.txt");
        ManagementFactory.getPlatformMXBean(HotSpotDiagnosticMXBean.class)
                .dumpThreads(file.toString(), HotSpotDiagnosticMXBean.ThreadDumpFormat.TEXT_PLAIN);
        return file;
    }
}
