package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Failures.reasonOf;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.until;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Work does not count as done before it is: Java's part of {@code quorate.late-failures-test}. */
class LateFailuresTest {
    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(1);

    private static final byte[] TOO_LARGE = new byte[9_000_000];

    private KvStore store;

    @BeforeEach
    void open(TestCluster<KvStore> cluster) {
        store = cluster.node("a");
        store.put("text", "no number".getBytes()).join();
    }

    private static String unique() {
        return UUID.randomUUID().toString();
    }

    private Map<String, Supplier<CompletableFuture<?>>> failingWrites() {
        store.value("words", Codec.text(), "no number");
        SharedValue<Long> value = store.value("words", Codec.number(), 0L);
        return Map.of(
                "refused at once", () -> store.put("large", TOO_LARGE),
                "refused by the cluster", () -> store.add("text", 1),
                "with a stage", () -> store.add("text", 1).thenRun(() -> {}),
                "with a timeout", () -> store.add("text", 1).orTimeout(1, TimeUnit.MINUTES),
                "with a default", () -> store.add("text", 1).completeOnTimeout(null, 1, TimeUnit.MINUTES),
                "of shared data", () -> value.update(n -> n + 1),
                "with a condition", () -> value.compareAndSet(0L, 1L));
    }

    private boolean completes(Function<JobQueue<String>, Registration> start) {
        JobQueue<String> queue = store.queue(unique(), Codec.text(), QueueOption.attempts(1));
        queue.put("job").join();
        try (Registration _ = start.apply(queue)) {
            until(() -> queue.stats().completed() + queue.stats().dead() == 1);
            return queue.stats().completed() == 1;
        }
    }

    private List<Boolean> completions(AsyncAction<Job<String>> worker) {
        return List.of(
                completes(queue -> queue.workAsync(1, worker)),
                completes(queue -> new WorkerPool().addAsync(queue, worker).start(1)),
                completes(queue -> queue.work(1, worker::run)),
                completes(queue -> new WorkerPool().add(queue, worker::run).start(1)));
    }

    // job -> store.put(..) lost its job when the put failed.
    @Test
    void aJobFailsWithAWriteThatItsWorkerBegan() {
        List<Boolean> none = List.of(false, false, false, false);
        failingWrites().forEach((how, write) -> {
            assertEquals(none, completions(_ -> write.get()), how);
            AsyncAction<Job<String>> hasty = job -> {
                write.get();
                return job.done();
            };
            assertEquals(none, completions(hasty), how);
        });
    }

    @Test
    void aFailureThatTheWorkerHandlesDoesNotFailItsJob() {
        List<Boolean> all = List.of(true, true, true, true);
        failingWrites().forEach((how, write) -> {
            assertEquals(all, completions(_ -> write.get().exceptionally(_ -> null)), how);
            assertEquals(all, completions(_ -> CompletableFuture.completedFuture(reasonOf(write.get()))), how);
        });
        assertEquals(all, completions(_ -> store.value("same", Codec.text(), "a").compareAndSet("b", "c")));
    }

    @Test
    void aFailureIsHandledThroughAStageThatJoinsItsWrite() {
        List<Function<CompletableFuture<?>, CompletableFuture<?>>> stages = List.of(
                write -> store.get("text").thenCompose(_ -> write),
                write -> store.add("count", 1).thenComposeAsync(_ -> write).thenRun(() -> {}),
                write -> store.add("text", 1).thenApply(_ -> "").exceptionallyCompose(_ -> write.thenApply(_ -> "")),
                write -> store.add("count", 1).thenCombine(write, (_, _) -> 1),
                write -> store.get("text").thenAcceptBoth(write, (_, _) -> {}),
                write -> store.get("text").runAfterBothAsync(write, () -> {}));
        for (var stage : stages) {
            Supplier<CompletableFuture<?>> joined = () -> stage.apply(store.add("text", 1));
            String which = "stage " + stages.indexOf(stage);
            assertTrue(completes(queue -> queue.work(1, _ -> reasonOf(joined.get()))), which);
            assertTrue(completes(queue -> queue.work(1, _ -> joined.get().exceptionally(_ -> null).join())), which);
            assertFalse(completes(queue -> queue.work(1, _ -> joined.get())), which);
        }
    }

    @Test
    void theErrorSaysWhatAllOfNeeds() {
        Lock lock = store.lock(unique());
        lock.lock();
        CompletableFuture.allOf(store.add("text", 1)).exceptionally(_ -> null).join();
        String message = assertThrows(QuorateException.class, lock::unlock).getMessage();
        assertTrue(message.contains("allOf"), message);
        lock.lock();
        CompletableFuture.allOf(store.add("text", 1).exceptionally(_ -> null)).join();
        lock.unlock();
    }

    @Test
    void aTakenJobIsNotDoneAheadOfItsWrites() {
        failingWrites().forEach((how, write) -> {
            JobQueue<String> queue = store.queue(unique(), Codec.text());
            List.of("taken", "polled").forEach(job -> queue.put(job).join());
            List<Supplier<Job<String>>> takes = List.of(
                    () -> queue.take().join(), () -> queue.poll(Duration.ofMinutes(1)).join().orElseThrow());
            for (var take : takes) {
                try (Job<String> job = take.get()) {
                    write.get();
                    assertThrows(RuntimeException.class, () -> job.done().join(), how);
                }
            }
            assertEquals(0, queue.stats().completed(), how);
        });
    }

    @Test
    void aWorkerMayCloseItsJob() {
        assertTrue(completes(queue -> queue.work(1, Job::close)));
    }

    @Test
    void anUpdateUnderALockCanOpenAStructure() {
        SharedMap<Long> map = store.map(unique(), Codec.number());
        Lock lock = store.lock(unique());
        lock.lock();
        try {
            assertEquals(1, map.compute("key", (_, _) -> store.counter("rate").get() + 1));
        } finally {
            lock.unlock();
        }
    }

    @Test
    void anAsynchronousWorkerFailsWithAnyStage() {
        AsyncAction<Job<String>> late = job -> CompletableFuture.runAsync(() -> Integer.parseInt(job.value()));
        assertEquals(List.of(false, false), completions(late).subList(0, 2));
        assertEquals(List.of(false, false), completions(_ -> null).subList(0, 2));
    }

    @Test
    void anEntryIsRedeliveredIfAWriteOfItsHandlerFails() {
        failingWrites().forEach((how, write) -> {
            SharedLog<Long> log = store.log(unique(), Codec.number());
            List.of(1L, 2L, 3L).forEach(n -> log.append(n).join());
            Consumer<Long> handler = n -> {
                assertTrue(n < 3, how);
                if (n == 2) {
                    write.get();
                }
            };
            try (LogReader<Long> reader = log.reader("r")) {
                assertThrows(RuntimeException.class, () -> reader.forEach(handler), how);
                assertThrows(RuntimeException.class, () -> reader.iterator().forEachRemaining(handler), how);
                assertEquals(2, reader.iterator().next(), how);
            }
            try (LogReader<Long> reader = log.reader("batch", ReaderOption.manualCommit())) {
                Consumer<Long> committing = handler.andThen(n -> {
                    CompletableFuture<Void> seen = reader.seen();
                    if (n == 1) {
                        seen.join();
                    }
                });
                assertThrows(RuntimeException.class, () -> reader.forEach(committing), how);
                assertEquals(2, reader.iterator().next(), how);
            }
        });
    }

    @Test
    void unlockThrowsTheFailureOfAWrite() {
        Lock lock = store.lock(unique());
        failingWrites().forEach((how, write) -> {
            lock.lock();
            write.get();
            assertThrows(RuntimeException.class, lock::unlock, how);
        });
    }

    // A thread that had lost its lock overwrote the next holder's data, and unlocked normally.
    @Test
    void aLostLockStopsTheWritesOfItsThread() {
        SharedValue<String> value = store.value("owner", Codec.text(), "next");
        SharedMap<String> map = store.map("owners", Codec.text());
        Lock lock = store.lock("lost");
        lock.lock();
        CompletableFuture.runAsync(() -> clojure(store, "(quorate.kv/delete-range!! store [:quorate.locks/line])"))
                .join();
        assertEquals(Reason.LOST, reasonOf(store.put("text", new byte[0])));
        assertEquals(Reason.LOST, reasonOf(value.set("stale")));
        assertFails(Reason.LOST, "lost", () -> map.put("key", "stale"));
        assertFails(Reason.LOST, "lost", lock::unlock);
        assertEquals(List.of("next", Map.of()), List.of(value.get(), Map.copyOf(map)));
    }

    @Test
    void anEmptyIdOrKeyIsRefused() {
        JobQueue<String> queue = store.queue(unique(), Codec.text());
        assertFails(Reason.INVALID, "id must not be empty", () -> queue.put("job", JobOption.id("")));
        assertFails(Reason.INVALID, "key must not be empty", () -> queue.put("job", JobOption.key("")));
        assertEquals(0, queue.stats().ready());
    }
}
