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
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.Lock;
import javax.management.ObjectName;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.LogReader;
import quorate.java.Quorate;
import quorate.java.SharedLog;
import quorate.java.SharedMap;
import quorate.java.SharedValue;
import quorate.java.TestCluster;

/**
 * Blocks thousands of virtual threads in the API. With few carriers, any wait that pins one is a deadlock, because the
 * thread that would end the wait is virtual too. The argument is the time limit of each part, in seconds.
 */
public final class VirtualThreads {
    private static final int THREADS = 2000;
    private static final int GROUPS = 100;

    private interface Task {
        void run(int number) throws Exception;
    }

    private final ExecutorService threads;
    private final Duration limit;

    private VirtualThreads(Duration limit) throws ReflectiveOperationException {
        // By reflection, because this compiles for Java 17.
        this.threads = (ExecutorService) Executors.class.getMethod("newVirtualThreadPerTaskExecutor").invoke(null);
        this.limit = limit;
    }

    public static void main(String[] arguments) throws Exception {
        new VirtualThreads(Duration.ofSeconds(Long.parseLong(arguments[0]))).run();
    }

    private void run() throws Exception {
        // The cluster starts on a virtual thread too, and each feature loads its classes on many at once.
        together("a cluster", 1, number -> {
            try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> Quorate.kv(name)
                    .set("default-command-timeout", limit.toMillis())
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
            expect(key, new String(store.get(key).join().orElseThrow().value(), StandardCharsets.UTF_8));
            map.merge("sum" + number % GROUPS, 1L, Long::sum);
        });
        expect((long) THREADS, map.values().stream().mapToLong(Long::longValue).sum());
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
            expect(true, phase.await(value -> value == 1, limit));
        });
        expect(Set.of(-2L), Set.copyOf(from.values()));
        expect(Set.of(2L), Set.copyOf(to.values()));
        expect(THREADS / 2, to.size());
    }

    private void locks(KvStore member, KvStore client) throws Exception {
        AtomicInteger[] holders = new AtomicInteger[GROUPS];
        Arrays.setAll(holders, group -> new AtomicInteger());
        together("locks", THREADS, number -> {
            int group = number % GROUPS;
            Lock lock = number < THREADS / 2 ? member.lock("lock" + group) : client.fencedLock("lock" + group);
            lock.lock();
            try {
                expect(1, holders[group].incrementAndGet());
                // The thread may continue on another carrier, and must still own the lock.
                Thread.sleep(1);
                expect(true, lock.tryLock());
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
        expect(THREADS, done.size());
    }

    private void entries(KvStore store) throws Exception {
        SharedLog<String> log = store.log("entries", Codec.text());
        CountDownLatch open = new CountDownLatch(GROUPS);
        together("log readers", GROUPS + 1, number -> {
            if (number < GROUPS) {
                try (LogReader<String> reader = log.reader("reader" + number)) {
                    open.countDown();
                    expect("entry", reader.iterator().next());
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
            running.add(threads.submit(() -> {
                ready.countDown();
                ready.await();
                task.run(number);
                return null;
            }));
        }
        try {
            for (Future<?> thread : running) {
                thread.get(began + limit.toNanos() - System.nanoTime(), TimeUnit.NANOSECONDS);
            }
        } catch (TimeoutException e) {
            throw new AssertionError("Virtual threads are stuck in " + what + "; see " + dumpThreads(), e);
        }
        System.out.println(what + ": " + (System.nanoTime() - began) / 1_000_000 + " ms");
    }

    /** Unlike other thread dumps, this one has the virtual threads. */
    private static Path dumpThreads() throws Exception {
        Path file = Files.createTempDirectory("quorate-virtual-threads").resolve("threads.txt");
        ManagementFactory.getPlatformMBeanServer().invoke(
                new ObjectName("com.sun.management:type=HotSpotDiagnostic"),
                "dumpThreads",
                new Object[] {file.toString(), "TEXT_PLAIN"},
                new String[] {String.class.getName(), String.class.getName()});
        return file;
    }

    private static void expect(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError("Expected " + expected + ", but found " + found);
        }
    }
}
