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
