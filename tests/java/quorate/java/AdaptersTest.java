package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.until;

import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.ThreadFactory;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** What adapters to frameworks need: thread factories, request metrics, ticks, and codecs that also read data. */
class AdaptersTest {
    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(1);

    @Test
    void workersRunOnTheThreadsOfTheFactory(TestCluster<KvStore> cluster) throws Exception {
        JobQueue<String> queue = cluster.node("a").queue("factory", Codec.text());
        CompletableFuture<String> thread = new CompletableFuture<>();
        Registration workers = queue.work(
                2,
                job -> thread.complete(Thread.currentThread().getName()),
                WorkOption.threadFactory(task -> new Thread(task, "ours")));
        queue.put("job").join();
        assertEquals("ours", thread.get(LONG.toSeconds(), TimeUnit.SECONDS));
        workers.close();
    }

    @Test
    void aFactoryThatRefusesLeavesNoWorker(TestCluster<KvStore> cluster) {
        JobQueue<String> queue = cluster.node("a").queue("refused", Codec.text());
        List<Thread> threads = new CopyOnWriteArrayList<>();
        ThreadFactory onlyOne = task -> threads.isEmpty() && threads.add(new Thread(task)) ? threads.get(0) : null;
        assertFails(Reason.INVALID, "factory", () -> queue.work(2, job -> {}, WorkOption.threadFactory(onlyOne)));
        until(() -> !threads.get(0).isAlive());
    }

    @Test
    void aListenerSeesRequestsUntilItIsRemoved(TestCluster<KvStore> cluster) {
        KvStore client = cluster.client();
        List<Request> seen = new CopyOnWriteArrayList<>();
        Registration listener = client.cluster().observeRequests(seen::add);
        client.put("observed", bytes("1")).join();
        client.get("observed").join();
        listener.close();
        client.get("observed").join();
        assertEquals(List.of(Request.Kind.WRITE, Request.Kind.READ), seen.stream().map(Request::kind).toList());
        assertTrue(seen.stream().allMatch(request -> request.failure().isEmpty() && request.latency().toNanos() > 0));
    }

    @Test
    void locksAreObservedButNotOnTheEventsThread(TestCluster<KvStore> cluster) {
        KvStore client = cluster.client();
        List<String> threads = new CopyOnWriteArrayList<>();
        client.cluster().observeRequests(request -> {
            if (request.kind() == Request.Kind.WRITE) {
                threads.add(Thread.currentThread().getName());
            }
        });
        client.acquire("observed").join().release().join();
        until(() -> threads.size() == 2);
        assertFalse(threads.stream().anyMatch(name -> name.startsWith("quorate-events")), threads::toString);
    }

    @Test
    void failuresAndRefusalsAreObserved() {
        try (TestCluster<KvStore> cluster = TestCluster.start(1)) {
            KvStore client = cluster.connect().set("default-command-timeout", 100).open();
            List<Request> seen = new CopyOnWriteArrayList<>();
            client.cluster().observeRequests(seen::add);
            cluster.kill("a");
            Throwable failure = assertThrows(CompletionException.class, client.get("key")::join).getCause();
            client.close();
            assertThrows(CompletionException.class, client.get("key")::join);
            assertEquals(
                    List.of(((QuorateException) failure).reason(), Reason.SHUTDOWN),
                    seen.stream().flatMap(request -> request.failure().stream()).toList());
        }
    }

    @Test
    void aListenerThatThrowsFailsNoRequest(TestCluster<KvStore> cluster) throws Exception {
        CompletableFuture<Throwable> reported = new CompletableFuture<>();
        KvStore client = cluster.connect().onError(reported::complete).open();
        RuntimeException bug = new IllegalStateException("A bug in the listener.");
        client.cluster().observeRequests(request -> {
            throw bug;
        });
        assertTrue(client.put("unharmed", bytes("1")).join().succeeded());
        assertSame(bug, reported.get(LONG.toSeconds(), TimeUnit.SECONDS));
    }

    @Test
    void onlyAScheduledJobHasATick(TestCluster<KvStore> cluster) {
        JobQueue<String> queue = cluster.node("a").queue("ticks", Codec.text());
        queue.put("plain").join();
        clojure(cluster.node("a"), """
                (doseq [number [17 Long/MIN_VALUE Long/MAX_VALUE]]
                  @(quorate.queues/put! (quorate.queues/queue store "ticks") "order" {:id [:order number]}))""");
        for (int i = 0; i < 4; i++) {
            try (Job<String> job = queue.take().join()) {
                assertEquals(Optional.empty(), job.tick(), job.id());
                job.done().join();
            }
        }
        Instant first = queue.schedule("s", "tick", Recurrence.every(Duration.ofSeconds(1))).join();
        try (Job<String> job = queue.take().join()) {
            Instant tick = job.tick().orElseThrow();
            assertFalse(tick.isBefore(first));
            assertEquals(0, tick.getNano());
        }
        queue.delete().join();
    }

    @Test
    void aCodecOfBytesCanAlsoReadData(TestCluster<KvStore> cluster) {
        KvStore store = cluster.node("a");
        SharedMap<Object> data = store.map("mixed", Codec.edn());
        data.put("data", Edn.read("{:unit-price 7, \"as-is\" [:on-hold nil #{true}]}"));
        data.put("clash", Edn.read("{:a-b 1, \"a_b\" 2}"));
        Codec<Object> codec = Codec.text().<Object>as(text -> text, Object::toString).orData(value -> value);
        SharedMap<List<Object>> mixed = store.map("mixed", codec.as(List::of, list -> list.get(0)));
        mixed.put("bytes", List.of("text"));
        assertEquals(List.of("text"), mixed.get("bytes"));
        assertEquals("text", Fixtures.text((byte[]) data.get("bytes")));
        assertEquals(
                List.of(Map.of("unit_price", 7L, "as-is", Arrays.asList("on-hold", null, List.of(true)))),
                mixed.get("data"));
        assertFails(Reason.UNDECODABLE, "same name", () -> mixed.get("clash"));
        assertFails(Reason.INVALID, "already reads data", () -> Codec.edn().orData(value -> value));
    }
}
