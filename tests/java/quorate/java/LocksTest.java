package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.time.Duration;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Locks, semaphores and roles, between two servers. */
class LocksTest {
    private static final Duration PATIENCE = Duration.ofSeconds(30);
    private static final Duration SHORT = Duration.ofMillis(50);

    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(3);

    @Test
    void oneHasTheLockAndItsWritesDependOnIt(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        Grant first = store.acquire("nightly").get();
        assertTrue(first.held());
        assertEquals(Reason.LOCK_TIMEOUT, reasonOf(cluster.node("b").acquire("nightly", LockOption.timeout(SHORT))));
        assertTrue(store.put("last-run", new byte[1], PutOption.whileHeld(first))
                .get()
                .succeeded());
        assertTrue(store.transact(new Txn().delete("last-run").whileHeld(first))
                .get()
                .succeeded());

        assertTrue(first.release().get());
        assertFalse(first.held());
        try (Grant second = cluster.node("b")
                .acquire("nightly", LockOption.timeout(PATIENCE))
                .get()) {
            assertTrue(second.token() > first.token());
        }
        assertEquals(Reason.LOST, reasonOf(store.put("last-run", new byte[1], PutOption.whileHeld(first))));
        assertEquals(
                Reason.LOST,
                reasonOf(store.transact(new Txn().delete("last-run").whileHeld(first))));
        SharedCounter runs = store.counter("runs");
        assertEquals(
                Reason.LOST,
                assertThrows(QuorateException.class, () -> store.atomically(first, () -> runs.add(1)))
                        .reason());
    }

    @Test
    void whoGivesUpLeavesTheLine(TestCluster<KvStore> cluster) throws Exception {
        Grant first = cluster.node("a").acquire("line").get();
        CompletableFuture<Grant> given = cluster.node("b").acquire("line", LockOption.timeout(PATIENCE));
        given.cancel(true);
        CompletableFuture<Grant> late =
                cluster.node("b").acquire("line", LockOption.timeout(PATIENCE)).orTimeout(1, TimeUnit.MILLISECONDS);
        assertThrows(ExecutionException.class, late::get);
        CompletableFuture<Grant> interrupted = cluster.node("b").acquire("line", LockOption.timeout(PATIENCE));
        Thread.currentThread().interrupt();
        assertThrows(InterruptedException.class, interrupted::get);
        assertTrue(interrupted.isCancelled());
        first.close();
        cluster.node("c").acquire("line", LockOption.timeout(PATIENCE)).get().close();
    }

    @Test
    void aSemaphoreHasSeveralHolders(TestCluster<KvStore> cluster) throws Exception {
        LockOption two = LockOption.permits(2);
        try (Grant one = cluster.node("a").acquire("pool", two).get();
                Grant other = cluster.node("b").acquire("pool", two).get()) {
            assertTrue(one.held() && other.held());
            assertEquals(
                    Reason.LOCK_TIMEOUT, reasonOf(cluster.node("c").acquire("pool", two, LockOption.timeout(SHORT))));
        }
    }

    @Test
    void oneProgramLeadsAndTheNextOneFollows(TestCluster<KvStore> cluster) throws Exception {
        CountDownLatch leads = new CountDownLatch(1);
        CountDownLatch interrupted = new CountDownLatch(1);
        View<Optional<Leader>> leader = cluster.node("c").leader("scheduler");
        Registration first = cluster.node("a").lead("scheduler", "from a", grant -> {
            leads.countDown();
            try {
                Thread.sleep(PATIENCE.toMillis());
            } catch (InterruptedException e) {
                interrupted.countDown();
                throw e;
            }
        });
        assertTrue(leader.await(now -> now.map(Leader::note).equals(Optional.of("from a")), PATIENCE));
        assertTrue(leads.await(PATIENCE.toSeconds(), TimeUnit.SECONDS));
        Registration second = cluster.node("b").lead("scheduler", null, grant -> Thread.sleep(PATIENCE.toMillis()));
        first.close();
        assertTrue(interrupted.await(PATIENCE.toSeconds(), TimeUnit.SECONDS));
        assertTrue(leader.await(now -> now.map(Leader::server).equals(Optional.of("b")), PATIENCE));
        second.close();
        leader.close();
    }

    @Test
    void theLivingKnowEachOther(TestCluster<KvStore> cluster) {
        cluster.node("b").members("north");
        assertTrue(cluster.node("a")
                .members(null)
                .await(
                        all -> all.keySet().equals(Set.of("a", "b"))
                                && "north".equals(all.get("b").note()),
                        PATIENCE));
    }
}
