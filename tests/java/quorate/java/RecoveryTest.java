package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.time.Duration;
import java.util.ArrayList;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Handlers and codecs that throw or hang lose no work, and lost ownership is reported. */
class RecoveryTest {
    @RegisterExtension
    static final ClusterExtension SERVERS =
            new ClusterExtension(1, name -> Quorate.kv(name).set("default-command-timeout", 30_000));

    private static SharedLog<Long> numbers(KvStore store, String name, String... entries) throws Exception {
        for (String entry : entries) {
            store.log(name, Codec.text()).append(entry).get();
        }
        return store.log(name, Codec.number());
    }

    @Test
    void anEntryWhoseHandlerThrewIsRedelivered(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        List<Long> delivered = new ArrayList<>();
        Consumer<Long> handler = n -> {
            delivered.add(n);
            if (n > 1) {
                throw new IllegalStateException();
            }
        };
        try (LogReader<Long> reader = numbers(store, "throws", "1", "2", "3", "4", "5", "6").reader("r")) {
            assertThrows(IllegalStateException.class, () -> reader.forEach(handler));
            assertThrows(IllegalStateException.class, () -> reader.iterator().forEachRemaining(handler));
            assertThrows(IllegalStateException.class, () -> reader.forEach(handler));
            assertTrue(reader.skip().get());
            assertThrows(IllegalStateException.class, () -> reader.forEach(handler));
        }
        assertEquals(List.of(1L, 2L, 2L, 2L, 3L), delivered);
    }

    @Test
    void anUndecodableEntryIsRedeliveredUntilItIsSkipped(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        try (LogReader<Long> reader = numbers(store, "undecodable", "one", "2").reader("r")) {
            Iterator<Long> entries = reader.iterator();
            assertThrows(NumberFormatException.class, entries::next);
            assertThrows(NumberFormatException.class, entries::next);
            reader.skip().get();
            assertEquals(2, entries.next());
        }
    }

    @Test
    void aManualReaderCommitsOnlyOnSeen(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        SharedLog<Long> log = numbers(store, "manual", "1", "2", "3");
        try (LogReader<Long> reader = log.reader("r", ReaderOption.manualCommit())) {
            Iterator<Long> entries = reader.iterator();
            entries.next();
            reader.seen().get();
            assertEquals(List.of(2L, 3L), List.of(entries.next(), entries.next()));
        }
        assertEquals(2, log.readers().get("r").behind());
    }

    @Test
    void aDeletedReaderIsTold(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        SharedLog<Long> log = numbers(store, "deleted", "1");
        CountDownLatch lost = new CountDownLatch(1);
        try (LogReader<Long> reader = log.reader("r", ReaderOption.onLost(lost::countDown))) {
            reader.iterator().next();
            assertTrue(reader.held());
            log.forget("r").get();
            assertEquals(Reason.LOST, assertThrows(QuorateException.class, () -> reader.forEach(n -> {})).reason());
            lost.await();
            assertFalse(reader.held());
        }
    }

    @Test
    void anUndecodableJobIsDeadLetteredAndRetried(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> texts = store.queue("poison", Codec.text(), QueueOption.attempts(1));
        JobQueue<Long> queue = store.queue("poison", Codec.number());
        texts.put("one").get();
        Registration workers = queue.work(1, Job::value);
        queue.deadLetters().take().get().release().get();
        workers.close();
        JobInfo<DeadLetter<Long>> letter = queue.deadLetters().jobs(null, 9).jobs().get(0);
        assertThrows(NumberFormatException.class, letter::value);
        assertTrue(letter.deadReason().orElseThrow().contains("NumberFormatException"));
        assertTrue(queue.retryDead(letter.id()).get());
        Job<String> job = texts.take().get();
        assertEquals("one", job.value());
        job.dead("again").get();
        assertEquals(1, queue.retryDead().get());
        texts.take().get().dead("for good").get();
        assertEquals(1, queue.purgeDead().get());
        assertEquals(new JobQueue.State(0, 0, 0, 0), queue.state());
    }

    @Test
    void anUndecodableMapEntryIsNamedAndRemovable(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        try (SharedMap<String> texts = store.map("mixed", Codec.text());
                SharedMap<Long> map = store.map("mixed", Codec.number())) {
            texts.putAll(Map.of("good", "1", "bad", "one"));
            Throwable failure = assertThrows(NumberFormatException.class, () -> Map.copyOf(map));
            assertTrue(failure.getSuppressed()[0].getMessage().contains("\"bad\""));
            assertEquals(Set.of("good", "bad"), Set.copyOf(map.keySet()));
            assertTrue(map.keySet().remove("bad"));
            assertEquals(Map.of("good", 1L), map);
        }
    }

    @Test
    void closingWorkersCostsNoAttempt(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("deploy", Codec.text(), QueueOption.attempts(1));
        CompletableFuture<Job<String>> running = new CompletableFuture<>();
        Action<Job<String>> hang = job -> {
            running.complete(job);
            new CountDownLatch(1).await();
        };
        Registration workers = queue.work(1, hang, WorkOption.gracePeriod(Duration.ZERO));
        queue.put("x").get();
        assertTrue(running.get().held());
        workers.close();
        assertEquals(1, queue.take().get().attempt());
        assertFalse(running.get().held());
        assertEquals(Reason.LOST, reasonOf(running.get().done()));
    }

    @Test
    void aHungWorkerIsInterruptedAndTakesTheNextJob(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("hangs", Codec.text(), QueueOption.attempts(1));
        Registration workers =
                queue.work(1, job -> new CountDownLatch(1).await(), WorkOption.timeout(Duration.ofMillis(200)));
        for (String value : List.of("first", "second")) {
            queue.put(value).get();
            assertEquals(value, queue.deadLetters().take().get().value().job());
        }
        workers.close();
    }

    @Test
    void lostEphemeralKeysAreReported() throws Exception {
        CompletableFuture<List<String>> lost = new CompletableFuture<>();
        Consumer<Throwable> listener = error -> {
            if (error instanceof QuorateException failure && failure.reason() == Reason.SESSION_EXPIRED) {
                lost.complete(failure.lostKeys());
            }
        };
        try (TestCluster<KvStore> cluster = TestCluster.start(3, name -> Quorate.kv(name)
                .set("session-ms", 10_000)
                .set("default-command-timeout", 30_000)
                .onError(listener))) {
            String leader = cluster.untilLeader();
            String writer = leader.equals("a") ? "b" : "a";
            cluster.node(writer).put("service", new byte[1], PutOption.whileOpen()).get();
            cluster.partition(writer);
            while (cluster.node(leader).get("service").get().isPresent()) {
                Thread.sleep(50);
            }
            cluster.heal();
            assertEquals(List.of("service"), lost.get());
        }
    }
}
