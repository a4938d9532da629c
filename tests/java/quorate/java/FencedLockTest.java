package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.server;

import java.util.List;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import quorate.java.QuorateException.Reason;

/** {@link FencedLock} on a member and on a client. */
@Timeout(180)
class FencedLockTest {
    private final BlockingQueue<Throwable> errors = new LinkedBlockingQueue<>();

    private TestCluster<KvStore> start() {
        return TestCluster.start(1, name -> server(name).onError(errors::add));
    }

    private List<KvStore> stores(TestCluster<KvStore> cluster) {
        return List.of(cluster.node("a"), cluster.connect().onError(errors::add).open());
    }

    private static void assertLost(Executable call) {
        assertEquals(Reason.LOST, assertThrows(QuorateException.class, call).reason());
    }

    @Test
    void itsTokenGrowsWithEachHolderAndItsGrantFencesWrites() throws Exception {
        try (TestCluster<KvStore> cluster = start()) {
            FencedLock rival = cluster.connect().open().fencedLock("payroll");
            long last = FencedLock.INVALID_FENCE;
            for (KvStore store : stores(cluster)) {
                FencedLock lock = store.fencedLock("payroll");
                assertThrows(IllegalMonitorStateException.class, lock::getFence);
                long fence = lock.lockAndGetFence();
                assertTrue(fence > last);
                assertEquals(fence, lock.tryLockAndGetFence());
                assertEquals(fence, lock.tryLockAndGetFence(1, TimeUnit.SECONDS));
                assertEquals(fence, lock.getFence());
                assertEquals(3, lock.getHoldCount());
                assertTrue(lock.isLockedByCurrentThread());

                assertTrue(rival.isLocked());
                assertFalse(rival.isLockedByCurrentThread());
                assertEquals(FencedLock.INVALID_FENCE, rival.tryLockAndGetFence());
                assertEquals(FencedLock.INVALID_FENCE, rival.tryLockAndGetFence(10, TimeUnit.MILLISECONDS));

                Grant grant = lock.getGrant();
                SharedCounter paid = store.counter("paid");
                store.atomically(grant, () -> paid.add(1));
                for (int i = 0; i < 3; i++) {
                    lock.unlock();
                }
                last = rival.lockAndGetFence();
                assertTrue(last > fence);
                assertLost(() -> store.atomically(grant, () -> paid.add(1)));
                rival.unlock();
                Fixtures.until(() -> !lock.isLocked());
            }
            assertEquals(List.of(), List.copyOf(errors));
        }
    }

    // A lost lock reached neither onError nor its holder.
    @Test
    void aLossReachesOnErrorAndEveryUnlock() throws Exception {
        try (TestCluster<KvStore> cluster = start()) {
            for (KvStore store : stores(cluster)) {
                FencedLock lock = store.fencedLock("payroll");
                lock.lock();
                lock.lock();
                clojure(cluster.node("a"), "(quorate.kv/delete-range!! store [:quorate.locks/line])");

                QuorateException reported = (QuorateException) errors.take();
                assertEquals(Reason.LOST, reported.reason());
                assertTrue(reported.getMessage().contains("payroll"), reported.getMessage());
                assertFalse(lock.isLockedByCurrentThread());
                assertLost(lock::lock);
                assertLost(lock::getFence);
                assertLost(lock::getGrant);
                assertLost(lock::unlock);
                assertLost(lock::unlock);
                assertEquals(0, lock.getHoldCount());
                lock.lock();
                lock.unlock();
            }
        }
    }
}
