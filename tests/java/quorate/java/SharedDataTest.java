package quorate.java;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Values, counters, maps and sets, seen from two servers, and transactions over them. */
class SharedDataTest {
    private static final Duration PATIENCE = Duration.ofSeconds(30);

    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(3);

    @Test
    void aValueIsTheSameForAll(TestCluster<KvStore> cluster) throws Exception {
        SharedValue<String> here = cluster.node("a").value("color", Codec.text(), "red");
        SharedValue<String> there = cluster.node("b").value("color", Codec.text(), "blue");
        BlockingQueue<String> news = new LinkedBlockingQueue<>();
        here.watch((before, after) -> news.add(before + " " + after));

        assertEquals("red!", there.update(color -> color + "!").get());
        assertEquals("red!", here.current(PATIENCE));
        assertEquals("red red!", news.poll(PATIENCE.toSeconds(), TimeUnit.SECONDS));
        assertArrayEquals(
                "red!".getBytes(),
                cluster.node("c").get("color").get().orElseThrow().value());
    }

    @Test
    void compareAndSetWritesOnlyWhatItShould(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        SharedValue<byte[]> value = store.value("bytes", Codec.bytes(), new byte[] {1});
        long revision = store.get("bytes").get().orElseThrow().revision();

        assertFalse(value.compareAndSet(new byte[] {2}, new byte[] {3}).get());
        assertFalse(store.atomically(
                () -> value.compareAndSet(new byte[] {2}, new byte[] {3}).join()));
        assertEquals(revision, store.get("bytes").get().orElseThrow().revision());
        assertTrue(value.compareAndSet(new byte[] {1}, new byte[] {3}).get());
        assertArrayEquals(new byte[] {3}, value.get());
    }

    @Test
    void whatAFunctionThrowsIsTheCause(TestCluster<KvStore> cluster) {
        SharedValue<Long> value = cluster.node("a").value("number", Codec.number(), 1L);
        Throwable failure = assertThrows(
                        ExecutionException.class,
                        () -> value.update(n -> Math.floorDiv(n, 0L)).get())
                .getCause();
        assertEquals(Reason.OTHER, ((QuorateException) failure).reason());
        assertEquals(ArithmeticException.class, failure.getCause().getClass());
        assertEquals(1L, value.get());
    }

    @Test
    void allCanCountAtTheSameTime(TestCluster<KvStore> cluster) throws Exception {
        List<CompletableFuture<Long>> sums = new ArrayList<>();
        for (String server : cluster.servers()) {
            SharedCounter visits = cluster.node(server).counter("visits");
            for (int i = 0; i < 100; i++) {
                sums.add(visits.add(1));
            }
        }
        CompletableFuture.allOf(sums.toArray(CompletableFuture[]::new)).get();
        assertEquals(300L, cluster.node("a").counter("visits").current(PATIENCE));

        cluster.node("a").put("no-number", new byte[0]).get();
        assertEquals(
                Reason.NO_NUMBER,
                reasonOf(cluster.node("a").counter("no-number").add(1)));
    }

    @Test
    void aMapKeepsTheContractOfConcurrentMap(TestCluster<KvStore> cluster) throws Exception {
        SharedMap<Long> map = cluster.node("a").map("stock", Codec.number());

        assertNull(map.put("nails", 7L));
        assertEquals(7L, map.put("nails", 8L));
        assertEquals(8L, map.putIfAbsent("nails", 1L));
        assertNull(map.putIfAbsent("screws", 1L));
        assertNull(map.replace("glue", 1L));
        assertFalse(map.replace("nails", 1L, 2L));
        assertTrue(map.replace("nails", 8L, 9L));
        assertEquals(10L, map.merge("nails", 1L, Long::sum));
        assertEquals(3L, map.computeIfAbsent("bolts", key -> 3L));
        assertEquals(3L, map.computeIfAbsent("bolts", key -> 4L));
        assertNull(map.computeIfPresent("glue", (key, n) -> n + 1));
        assertEquals(Map.of("nails", 10L, "screws", 1L, "bolts", 3L), map);
        assertEquals(
                Map.of("nails", 10L, "screws", 1L, "bolts", 3L),
                cluster.node("b").map("stock", Codec.number()).current(PATIENCE));

        assertFalse(map.remove("nails", 1L));
        assertTrue(map.remove("nails", 10L));
        assertFalse(map.remove("nails", null));
        assertNull(map.compute("screws", (key, n) -> null));
        assertEquals(3L, map.removeAsync("bolts").get());
        assertTrue(map.isEmpty());
        assertThrows(NullPointerException.class, () -> map.put("nails", null));

        map.putAll(Map.of("a", 1L, "b", 2L));
        assertTrue(map.keySet().removeIf("a"::equals));
        assertEquals(Set.of("b"), map.keySet());
        map.clear();
        assertEquals(0, map.size());
    }

    @Test
    void aListThatIsChangedInPlaceIsWritten(TestCluster<KvStore> cluster) {
        Codec<List<String>> lines =
                Codec.text().as(text -> new ArrayList<>(List.of(text.split("\n"))), list -> String.join("\n", list));
        SharedMap<List<String>> carts = cluster.node("a").map("carts", lines);
        carts.put("ann", List.of("apples"));
        carts.computeIfPresent("ann", (key, cart) -> {
            cart.add("pears");
            return cart;
        });
        carts.merge("ann", List.of("plums"), (cart, more) -> {
            cart.addAll(more);
            return cart;
        });
        carts.replaceAll((key, cart) -> {
            cart.remove("pears");
            return cart;
        });
        assertEquals(List.of("apples", "plums"), carts.get("ann"));
    }

    @Test
    void aSetIsASet(TestCluster<KvStore> cluster) {
        SharedSet online = cluster.node("a").set("online");
        assertTrue(online.add("ann"));
        assertFalse(online.add("ann"));
        online.addAll(List.of("bob", "cid"));
        assertTrue(cluster.node("b").set("online").await(names -> names.size() == 3, PATIENCE));
        assertFalse(cluster.node("b").set("online").await(names -> names.size() == 4, Duration.ofMillis(1)));
        assertTrue(online.remove("ann"));
        assertFalse(online.remove("ann"));
        online.retainAll(Set.of("cid"));
        assertEquals(Set.of("cid"), online);
        online.clear();
        assertTrue(online.isEmpty());
    }

    @Test
    void aTransactionHappensAsAWholeOrNotAtAll(TestCluster<KvStore> cluster) {
        KvStore store = cluster.node("a");
        SharedMap<Long> accounts = store.map("accounts", Codec.number());
        SharedCounter transfers = store.counter("transfers");
        accounts.put("ann", 100L);

        assertEquals("done", store.atomically(() -> {
            accounts.merge("ann", -70L, Long::sum);
            accounts.merge("bob", 70L, Long::sum);
            transfers.add(1);
            return "done";
        }));
        assertThrows(
                IllegalArgumentException.class,
                () -> store.atomically(() -> {
                    accounts.merge("ann", -70L, Long::sum);
                    throw new IllegalArgumentException("too little");
                }));
        assertEquals(Map.of("ann", 30L, "bob", 70L), accounts);
        assertEquals(1L, transfers.get());
    }

    @Test
    void anInterruptEndsTheWait() {
        try (TestCluster<KvStore> cluster = TestCluster.start(2)) {
            SharedSet set = cluster.node("a").set("interrupted");
            // Otherwise the answer may be there before the wait begins.
            cluster.partition("a");
            Thread.currentThread().interrupt();
            assertEquals(
                    Reason.INTERRUPTED,
                    assertThrows(QuorateException.class, () -> set.add("x")).reason());
        }
        assertTrue(Thread.interrupted(), "The interrupt is kept, also by closing.");
    }
}
