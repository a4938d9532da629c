package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.server;
import static quorate.java.Fixtures.until;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.BooleanSupplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** Futures of jobs and locks that the program stops waiting for, on a member and on a client. */
@Timeout(180)
class AbandonedWaitsTest {
    private static List<KvStore> stores(TestCluster<KvStore> cluster) {
        return List.of(cluster.node("a"), cluster.connect().open());
    }

    private static <T> CompletableFuture<T> timedOut(CompletableFuture<T> future) {
        assertThrows(TimeoutException.class, () -> future.get(1, TimeUnit.MILLISECONDS));
        return future;
    }

    private static void collectUntil(BooleanSupplier condition) throws InterruptedException {
        while (!condition.getAsBoolean()) {
            System.gc();
            Thread.sleep(300);
        }
    }

    // They held the next jobs, and the lock, until the session ended.
    @Test
    void droppedFuturesReleaseWhatTheyHoldAndOthersKeepIt() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> server(name))) {
            for (KvStore store : stores(cluster)) {
                JobQueue<String> mail = store.queue("mail", Codec.text());
                JobQueue<String> kept = store.queue("kept", Codec.text());
                CompletableFuture<Job<String>> received = new CompletableFuture<>();
                timedOut(kept.take()).thenAccept(received::complete);

                Grant holder = store.acquire("nightly").get();
                List<CompletableFuture<?>> futures = new ArrayList<>();
                futures.add(timedOut(mail.take()));
                futures.add(timedOut(mail.poll(LONG)));
                futures.add(timedOut(store.acquire("nightly").orTimeout(1, TimeUnit.HOURS)));
                holder.close();
                mail.put("one").get();
                mail.put("two").get();
                until(() -> futures.stream().allMatch(CompletableFuture::isDone));
                futures.clear();

                collectUntil(() -> mail.state().held() == 0 && store.catalog().locks().isEmpty());
                for (int i = 0; i < 2; i++) {
                    Job<String> job = mail.take().get();
                    assertEquals(1, job.attempt());
                    job.done().get();
                }
                kept.put("three").get();
                assertTrue(received.get().held());
                received.get().done().get();
            }
        }
    }

    // The handler that would have closed the grant or job was skipped, and nobody else had a handle to it.
    @Test
    void aHandlerThatTimedOutLeavesNothingHeld() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> server(name))) {
            for (KvStore store : stores(cluster)) {
                JobQueue<String> mail = store.queue("mail", Codec.text());
                Grant holder = store.acquire("nightly").get();
                CompletableFuture<Void> locking = store.acquire("nightly", LockOption.timeout(LONG))
                        .thenAccept(Grant::close)
                        .orTimeout(1, TimeUnit.MILLISECONDS);
                // Kept until the job is seen to be held, which an early garbage collection would prevent.
                List<CompletableFuture<Job<String>>> takes = new ArrayList<>();
                takes.add(mail.take());
                takes.get(0).thenAccept(Job::done).cancel(true);
                until(locking::isDone);
                holder.release().get();
                mail.put("one").get();
                until(() -> mail.state().held() == 1);

                takes.clear();
                collectUntil(() -> mail.state().held() == 0 && store.catalog().locks().isEmpty());
                Job<String> job = mail.take().get();
                assertEquals(1, job.attempt());
                job.done().get();
            }
        }
    }

    // The wait went on behind the completed future, and used up an attempt of the next job.
    @Test
    void completeOnTimeoutEndsTheWait() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, name -> server(name))) {
            for (KvStore store : stores(cluster)) {
                JobQueue<String> mail = store.queue("mail", Codec.text());
                assertNull(mail.take()
                        .completeOnTimeout(null, 1, TimeUnit.MILLISECONDS)
                        .get());
                mail.put("one").get();
                Job<String> job = mail.take().get();
                assertEquals(1, job.attempt());
                job.done().get();
            }
        }
    }
}
