package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;

/** A store in partitions. */
class PartitionsTest {
    private static final byte[] ONE = {1};

    private static KvStore.Builder settings(String name) {
        return Quorate.kv(name)
                .replicas(1)
                .splitAtCollections("users")
                .splitAt("m")
                .replaceAfter(Duration.ofHours(1));
    }

    @Test
    void anUndividedStoreIsSplit() {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> Quorate.kv(name).splitBytes(1L << 30))) {
            KvStore store = cluster.node("a");
            SharedSet users = store.set("users");
            users.add("ada");
            assertTrue(store.checkSplit("m").join().size() > 0);
            assertEquals(Reason.INVALID, reasonOf(store.split("m")));
            store.split("m", SplitOption.force(), SplitOption.replicas(1)).join();
            store.splitAtCollection("users", SplitOption.timeout(Duration.ofMinutes(1))).join();
            assertEquals(
                    Arrays.asList(null, "m", "[\"users\"]"),
                    store.partitions().stream().map(Partition::from).toList());
            assertEquals(Set.of(1, 2, 3), store.partitionBytes().keySet());
            assertEquals(Optional.empty(), store.splitProgress());
            assertEquals(false, store.cancelSplit().join());
            assertTrue(users.remove("ada"));
        }
    }

    /** Watches until the keys in {@code expected} have changed, and returns the cursor after them. */
    private static String expectChanges(KvStore store, String cursor, Set<String> expected) throws Exception {
        BlockingQueue<ChangeBatch> batches = new LinkedBlockingQueue<>();
        Watch watch = store.watchFrom(Prefix.of("k/"), cursor, batches::add);
        Set<String> changed = new TreeSet<>();
        ChangeBatch batch;
        do {
            batch = batches.poll(2, TimeUnit.MINUTES);
            assertEquals(false, batch.missed());
            batch.changes().forEach(change -> assertTrue(changed.add(change.key())));
        } while (!changed.containsAll(expected));
        watch.close();
        assertEquals(expected, changed);
        return batch.cursor();
    }

    @Test
    void aWatchResumesAcrossASplit() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, Quorate::kv)) {
            KvStore store = cluster.node("a");
            String first = store.cursor(Prefix.of("k/")).join();
            store.put("k/1", ONE).join();
            store.split("k/5", SplitOption.force(), SplitOption.replicas(1)).join();
            store.put("k/7", ONE).join();
            String second = expectChanges(store, first, Set.of("k/1", "k/7"));
            store.put("k/2", ONE).join();
            store.put("k/8", ONE).join();
            expectChanges(store, second, Set.of("k/2", "k/8"));
            assertEquals(
                    Reason.INVALID,
                    assertThrows(QuorateException.class, () -> store.watchFrom(Prefix.of("j/"), second, batch -> {}))
                            .reason());
        }
    }

    @Test
    void partitionsAreListedMovedAndCombined() {
        try (TestCluster<KvStore> cluster = TestCluster.start(2, PartitionsTest::settings)) {
            KvStore store = cluster.node("a");
            assertEquals(
                    Arrays.asList(null, "m", "[\"users\"]"),
                    store.partitions().stream().map(Partition::from).toList());
            SharedSet guests = store.set("guests");
            SharedSet users = store.set("users");
            users.add("ada");

            store.move(3, List.of("b")).join();
            assertEquals(List.of("b"), store.partitions().get(2).servers());
            assertTrue(store.partitions().get(2).pinned());
            assertTrue(cluster.node("b").set("users").contains("ada"));
            store.move(3, List.of()).join();

            assertTrue(store.transact(new Txn().put("a", ONE).put("z", ONE)).join().succeeded());
            assertTrue(store.atomically(() -> users.add("bob") && guests.add("bob")));
            assertTrue(users.contains("bob") && guests.contains("bob"));
            assertEquals(
                    Reason.INVALID,
                    assertThrows(QuorateException.class, () -> store.move(4, List.of("a")))
                            .reason());
        }
    }
}
