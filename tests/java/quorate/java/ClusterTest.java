package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Failures.reasonOf;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.freeAddress;
import static quorate.java.Fixtures.server;
import static quorate.java.Fixtures.until;

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Membership, backups, metrics, leader changes, and members that start before their cluster. */
@Timeout(180)
class ClusterTest {
    @TempDir
    Path directory;

    private KvStore.Builder member(String name, Map<String, String> servers) {
        return server(name).servers(servers).directory(directory.resolve(name)).waitForCluster(LONG);
    }

    @Test
    void membersCanBeDemotedPromotedAndRemoved() throws Exception {
        try (TestCluster<KvStore> servers =
                TestCluster.start(3, name -> server(name).set("timeout-ms", 3000))) {
            Cluster cluster = servers.node("a").cluster().withTimeout(LONG);
            List<String> leaders = new CopyOnWriteArrayList<>();
            String target = servers.untilLeader().equals("a") ? "b" : "a";
            servers.node(target)
                    .cluster()
                    .watch(now -> now.leader().filter(name -> now.leading()).ifPresent(leaders::add));
            cluster.transferLeadership(target).get();
            until(() -> leaders.contains(target));

            Cluster.Server c = cluster.members().stream()
                    .filter(member -> member.name().equals("c"))
                    .findAny()
                    .orElseThrow();
            assertTrue(c.voter());
            cluster.addLearner("c", c.address()).get();
            until(() -> cluster.members().contains(new Cluster.Server("c", c.address(), false)));
            cluster.add("c", c.address()).get();
            until(() -> cluster.members().contains(c));
            cluster.remove("c").get();
            until(() -> cluster.members().size() == 2);
            assertEquals(Reason.MEMBERSHIP, reasonOf(cluster.transferLeadership("nobody")));
            assertTrue(cluster.metrics().contains("# TYPE quorate_"));
        }
    }

    @Test
    void aListenerFollowsTheQuorumEvenIfItThrows() throws Exception {
        BlockingQueue<Throwable> errors = new LinkedBlockingQueue<>();
        try (TestCluster<KvStore> servers =
                TestCluster.start(2, name -> server(name).onError(errors::add))) {
            Cluster cluster = servers.node("a").cluster();
            RuntimeException thrown = new IllegalStateException("on purpose");
            List<Leadership> rejected = new CopyOnWriteArrayList<>();
            assertThrows(
                    IllegalStateException.class,
                    () -> cluster.watch(now -> {
                        rejected.add(now);
                        throw thrown;
                    }));
            AtomicReference<Leadership> latest = new AtomicReference<>();
            cluster.watch(now -> {
                if (latest.getAndSet(now) != null) {
                    throw thrown;
                }
            });
            until(() -> latest.get().hasQuorum());

            servers.kill("b");
            until(() -> !latest.get().hasQuorum());
            servers.restart("b");
            until(() -> latest.get().hasQuorum());
            assertSame(thrown, errors.take());
            assertEquals(1, rejected.size());
        }
    }

    @Test
    void aBackupOfRecordsCanBeRestored() throws Exception {
        record Total(int sum, Map<String, Integer> last) {}
        ReplicatedState.Builder<Total, Long, Long> builder = Quorate.state(
                        new Total(0, Map.of()),
                        (Total total, Long n) ->
                                new Step<>(new Total(total.sum() + n.intValue(), Map.of("n", n.intValue())), n))
                .codecs(Codec.number(), Codec.record(Total.class))
                .set("default-command-timeout", LONG.toMillis());
        builder.check(List.of(1L, 2L));
        Path file = directory.resolve("backup");
        ByteArrayOutputStream stream = new ByteArrayOutputStream();
        try (var state = builder.directory(directory.resolve("old")).open()) {
            state.submit(7L).get();
            assertTrue(state.cluster().lastBackup().isEmpty());
            assertEquals(state.cluster().backup(file).bytes(), Files.size(file));
            assertEquals(Backup.takenAt(file).orElseThrow(), state.cluster().lastBackup().orElseThrow());
            assertEquals(state.cluster().backup(stream).bytes(), stream.size());
            state.submit(1L).get();
            assertFails(Reason.INVALID, "below-a-file", () -> state.cluster().backup(file.resolve("below-a-file")));
        }
        assertEquals(List.of(), Backup.verify(file));
        Backup.restoreFrom(new ByteArrayInputStream(stream.toByteArray()), directory.resolve("new"));
        try (var state = builder.directory(directory.resolve("new")).open()) {
            assertEquals(new Total(7, Map.of("n", 7)), state.current());
        }

        byte[] damaged = stream.toByteArray();
        damaged[damaged.length / 2] ^= 1;
        Files.write(file, damaged);
        assertEquals(1, Backup.verify(file).size());
        assertFails(Reason.CORRUPT, "", () -> Backup.restore(file, directory.resolve("damaged")));
    }

    @Test
    void aMemberWaitsForItsCluster() throws Exception {
        startEarly(builder -> builder);
    }

    @Test
    void aPartitionedStoreWaitsForItsCluster() throws Exception {
        startEarly(builder -> builder.replicas(2).splitAt("m"));
    }

    private void startEarly(UnaryOperator<KvStore.Builder> settings) throws Exception {
        Map<String, String> servers = Map.of("early", freeAddress(), "late", freeAddress());
        // The directory is reused, so a failed open must release it.
        KvStore.Builder impatient = settings.apply(member("early", servers)).waitForCluster(Duration.ofSeconds(1));
        until(() -> assertFails(Reason.UNAVAILABLE, "", impatient::open)
                .getMessage()
                .contains("no answer from late"));

        FutureTask<KvStore> opening =
                new FutureTask<>(settings.apply(member("early", servers)).set("default-command-timeout", 100)::open);
        new Thread(opening).start();
        assertThrows(TimeoutException.class, () -> opening.get(1, TimeUnit.SECONDS));
        try (KvStore late = settings.apply(member("late", servers)).open();
                KvStore early = opening.get()) {
            assertEquals(late.cluster().members(), early.cluster().members());
        }
    }

    @Test
    void aMemoryBudgetHasAMinimum() {
        KvStore.Builder builder = member("a", Map.of("a", freeAddress()));
        // Not opened: a budget would apply to all later tests of this process.
        assertSame(builder, builder.nativeMemoryBytes(96 << 20));
        assertThrows(QuorateException.class, () -> builder.nativeMemoryBytes((96 << 20) - 1));
    }

    @Test
    void aSingleZoneIsCritical() {
        try (KvStore store = member("a", Map.of("a", freeAddress())).zone("east").auditWrites(true).open()) {
            Cluster.Zones zones = store.cluster().zones().orElseThrow();
            assertEquals(new Cluster.Zones(false, Map.of("a", "east"), List.of("east"), zones.advice()), zones);
            assertTrue(zones.advice().endsWith("at least three zones."));
        }
    }

    @Test
    void aServerWithHistoryRetentionReportsHowFarBackItGoes() throws Exception {
        try (KvStore store = member("a", Map.of("a", freeAddress())).historyRetention(LONG).open()) {
            until(() -> store.cluster().metrics().contains("\nquorate_history_oldest_revision 0\n"));
        }
    }

    @Test
    void aFullStoreRefusesPutsButNotDeletes() {
        KvStore.Builder builder = member("a", Map.of("a", freeAddress()));
        try (KvStore store = builder.quotaBytes(1 << 20).diskReserveBytes(0).compactionReserve(true).open()) {
            store.put("large", new byte[1 << 20]).join();
            until(() -> codeOfPut(store).equals("IO :raft/no-space"));
            store.delete("large").join();
            until(() -> codeOfPut(store).equals("written"));
        }
    }

    private static String codeOfPut(KvStore store) {
        return store.put("small", bytes("x"))
                .thenApply(written -> "written")
                .exceptionally(e -> e.getCause() instanceof QuorateException q ? q.reason() + " " + q.code() : "" + e)
                .join();
    }

    @Test
    void aReadReplicaNeverVotesAndLeavesOnClose() throws Exception {
        Map<String, String> servers = Map.of("a", freeAddress(), "r", freeAddress());
        try (KvStore voter = member("a", Map.of("a", servers.get("a"))).open()) {
            voter.put("k", bytes("v")).get();
            try (KvStore replica =
                    member("r", servers).readReplica().readReplicaTtl(LONG).open()) {
                assertTrue(replica.get("k", Consistency.LOCAL).get().isPresent());
                assertTrue(voter.cluster().members().contains(new Cluster.Server("r", servers.get("r"), false)));
            }
            until(() -> voter.cluster().members().size() == 1);
        }
    }
}
