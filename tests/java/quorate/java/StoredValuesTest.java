package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static quorate.java.Failures.assertFails;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Comparator;
import java.util.Date;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.SortedSet;
import java.util.TreeSet;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;
import quorate.java.junit.ClusterExtension;

/** What a value keeps when it is stored: its expiry, its order and its contents. */
class StoredValuesTest {
    @RegisterExtension
    static final ClusterExtension SERVER = new ClusterExtension(1);

    record Node(List<Node> children) {}

    /** An update through a map without an expiry used to make a login session permanent. */
    @Test
    void updatesKeepTheExpiryAndPutsDoNot(TestCluster<KvStore> cluster) {
        KvStore store = cluster.node("a");
        SharedMap<Long> map = store.map("sessions", Codec.number());
        SharedValue<Long> value = store.value("session", Codec.number(), 0L);
        DataOption hour = DataOption.expiresAfter(Duration.ofHours(1));
        SharedMap<Long> expiringMap = store.map("sessions", Codec.number(), hour);
        SharedValue<Long> expiringValue = store.value("session", Codec.number(), 0L, hour);
        List<Runnable> updates = List.of(
                () -> map.compute("k", (key, n) -> n + 1),
                () -> map.computeAsync("k", (key, n) -> n + 1).join(),
                () -> map.merge("k", 1L, Long::sum),
                () -> map.replace("k", 1L, 2L),
                () -> map.entrySet().iterator().next().setValue(2L),
                () -> value.update(n -> n + 1).join(),
                () -> value.compareAndSet(1L, 2L).join());
        List<Runnable> puts = List.of(
                () -> map.put("k", 2L),
                () -> map.putAsync("k", 2L).join(),
                () -> value.set(2L).join(),
                () -> store.atomically(() -> value.set(2L)));
        for (List<Runnable> writes : List.of(updates, puts)) {
            for (Runnable write : writes) {
                expiringMap.put("k", 1L);
                expiringValue.set(1L).join();
                write.run();
                assertEquals(3, map.get("k") + value.get());
                Expiry expiry = (map.get("k") == 2 ? store.edn().ttl("[\"sessions\" \"k\"]") : store.ttl("session"))
                        .join()
                        .orElseThrow();
                assertEquals(writes == puts, expiry.permanent(), "write " + writes.indexOf(write));
            }
        }
    }

    /** Only an outermost array used to be copied. */
    @Test
    void changingAValueThatWasReadDoesNotChangeTheCache(TestCluster<KvStore> cluster) {
        SharedMap<Object> map = cluster.node("a").map("images", Codec.edn());
        map.put("k", Map.of("a", List.of(new byte[] {1}, new Date(1)), new byte[] {2}, Set.of(new byte[] {3})));
        String before = Edn.write(((Map<?, ?>) map.get("k")).get("a"));
        assertEquals(7, sumAndClear(map.get("k")));
        assertEquals(7, sumAndClear(map.get("k")));
        assertEquals(before, Edn.write(((Map<?, ?>) map.get("k")).get("a")));
    }

    private static long sumAndClear(Object data) {
        switch (data) {
            case byte[] bytes -> {
                long found = bytes[0];
                bytes[0] = 0;
                return found;
            }
            case Date date -> {
                long found = date.getTime();
                date.setTime(0);
                return found;
            }
            case Map<?, ?> map -> {
                return sumAndClear(map.keySet()) + sumAndClear(map.values());
            }
            case Collection<?> items -> {
                return items.stream().mapToLong(StoredValuesTest::sumAndClear).sum();
            }
            default -> {
                return 0;
            }
        }
    }

    /** It used to end in a StackOverflowError. */
    @Test
    void aRecordThatContainsItselfIsRefused() {
        Node cyclic = new Node(new ArrayList<>());
        cyclic.children().add(cyclic);
        Node deep = new Node(List.of());
        for (int i = 0; i < 100_000; i++) {
            deep = new Node(List.of(deep));
        }
        for (Node node : List.of(cyclic, deep)) {
            QuorateException refusal =
                    assertFails(Reason.INVALID, "nested", () -> Codec.record(Node.class).encode(node));
            assertEquals(":raft/unreadable", refusal.code());
        }
    }

    @Test
    void aComparatorIsRefusedExceptInTheResultOfACommand(@TempDir Path directory) {
        SortedSet<Long> descending = new TreeSet<>(Comparator.reverseOrder());
        descending.addAll(List.of(1L, 2L));
        assertFails(Reason.INVALID, "comparator", () -> Codec.edn().encode(descending));
        try (var state = Quorate.state(0L, (Long n, Long _) -> new Step<Long, Object>(n, descending))
                .codecs(Codec.number(), Codec.number())
                .results(Codec.edn())
                .directory(directory)
                .waitForCluster(Duration.ofMinutes(2))
                .open()) {
            assertEquals(Set.of(1L, 2L), state.submit(1L).join());
        }
    }
}
