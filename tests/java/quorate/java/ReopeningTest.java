package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import java.time.Duration;
import java.util.OptionalLong;
import java.util.concurrent.CompletableFuture;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.junit.ClusterExtension;

/** What programs written for 0.3.0 expect of queues and logs. */
class ReopeningTest {
    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(1);

    @Test
    void reopeningALogGivesAnEqualHandle(TestCluster<KvStore> cluster) {
        KvStore store = cluster.node("a");
        SharedLog<String> log = store.log("same", Codec.text(), LogOption.keep(5));
        SharedLog<String> again = store.log("same", Codec.text(), LogOption.keep(5));
        assertEquals(log, again);
        assertEquals(log.hashCode(), again.hashCode());
        assertNotEquals(log, store.log("other", Codec.text(), LogOption.keep(5)));
    }

    @Test
    void reopeningAQueueGivesAnEqualHandle(TestCluster<KvStore> cluster) {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("same", Codec.text(), QueueOption.limit(5));
        JobQueue<String> again = store.queue("same", Codec.text(), QueueOption.limit(5));
        assertEquals(queue, again);
        assertEquals(queue.hashCode(), again.hashCode());
        assertNotEquals(queue, store.queue("other", Codec.text(), QueueOption.limit(5)));
    }

    @Test
    void allOptionsCanBeReplaced(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        SharedLog<String> log = store.log("events", Codec.text(), LogOption.keep(5));
        store.log("events", Codec.text(), LogOption.limit(9), LogOption.replaceOptions(false));
        assertEquals(OptionalLong.of(5), log.options().keepEntries());
        store.log("events", Codec.text(), LogOption.limit(9), LogOption.replaceOptions(true));
        assertEquals(OptionalLong.empty(), log.options().keepEntries());
        assertEquals(OptionalLong.of(9), log.options().limit());

        JobQueue<String> queue = store.queue("mail", Codec.text(), QueueOption.limit(1));
        assertEquals(
                OptionalLong.empty(),
                queue.configure(QueueOption.replaceOptions(true)).get().limit());
    }

    @Test
    void aWorkerCanOptOutOfInterrupts(TestCluster<KvStore> cluster) throws Exception {
        JobQueue<String> queue = cluster.node("a").queue("slow", Codec.text(), QueueOption.attempts(1));
        queue.put("job").get();
        CompletableFuture<Void> resume = new CompletableFuture<>();
        CompletableFuture<Boolean> interrupted = new CompletableFuture<>();
        Registration workers = queue.work(
                1,
                job -> {
                    resume.join();
                    interrupted.complete(Thread.interrupted());
                },
                WorkOption.timeout(Duration.ofSeconds(2)),
                WorkOption.interruptOnLoss(false));
        try (workers) {
            queue.deadLetters().take().get().close();
            resume.complete(null);
            assertFalse(interrupted.get());
        }
    }
}
