package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.time.Duration;
import java.util.Iterator;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Queues with workers, and logs with readers. */
class QueuesTest {
    private static final Duration PATIENCE = Duration.ofSeconds(30);
    private static final Duration SHORT = Duration.ofMillis(50);

    @RegisterExtension
    static final ClusterExtension SERVERS = new ClusterExtension(3);

    @Test
    void aJobThatIsNotDoneComesAgain(TestCluster<KvStore> cluster) throws Exception {
        JobQueue<String> here = cluster.node("a").queue("mail", Codec.text());
        JobQueue<String> there = cluster.node("b").queue("mail", Codec.text());
        String id = here.put("to ada").get();
        Job<String> first = there.take().get();
        assertEquals(Optional.empty(), here.poll(SHORT).get());
        first.close();

        try (Job<String> second = here.poll(PATIENCE).get().orElseThrow()) {
            assertEquals("to ada", second.value());
            assertEquals(id, second.id());
            assertEquals(2, second.attempt());
            second.done().get();
            assertEquals(Reason.LOST, reasonOf(second.done()));
        }
        assertEquals(new JobQueue.State(0, 0, 0, 0), here.state());
    }

    @Test
    void aTakeThatWasGivenUpKeepsNoJob(TestCluster<KvStore> cluster) throws Exception {
        JobQueue<String> queue = cluster.node("a").queue("given-up", Codec.text());
        queue.take().cancel(true);
        queue.put("x").get();
        assertEquals("x", queue.poll(PATIENCE).get().orElseThrow().value());
    }

    @Test
    void workersDoEachJobOnceAndGiveUpWhatAlwaysFails(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        SharedCounter sum = store.counter("sum");
        JobQueue<Long> numbers = store.queue(
                "numbers", Codec.number(), QueueOption.attempts(2), QueueOption.retryAfter(Duration.ofMillis(1)));
        Registration workers = numbers.work(2, job -> {
            if (job.value() < 0) {
                throw new IllegalArgumentException("negative");
            }
            store.atomically(() -> {
                sum.add(job.value());
                return job.done();
            });
        });
        for (long n : new long[] {1, -1, 2, 3}) {
            numbers.put(n).get();
        }
        assertTrue(sum.await(total -> total == 6, PATIENCE));
        DeadLetter<Long> letter = numbers.deadLetters().take().get().value();
        assertEquals(-1L, letter.job());
        assertEquals(2, letter.attempts());
        assertTrue(letter.reason().contains("negative"), letter.reason());
        String trace = numbers.deadLetters().jobs(null, 1).jobs().get(0).stackTrace().orElseThrow();
        assertTrue(trace.contains("at quorate.java.QueuesTest"), trace);
        workers.close();
    }

    @Test
    void aFullQueueSaysSo(TestCluster<KvStore> cluster) throws Exception {
        JobQueue<String> queue = cluster.node("a").queue("small", Codec.text(), QueueOption.limit(1));
        assertEquals("first", queue.put("x", JobOption.id("first")).get());
        assertEquals("first", queue.put("y", JobOption.id("first")).get());
        // The timeout also covers the command, which must finish for the queue to be known as full.
        Reason reason = null;
        for (int seconds : new int[] {2, 30}) {
            QueueOption timeout = QueueOption.timeout(Duration.ofSeconds(seconds));
            JobQueue<String> hasty = cluster.node("a").queue("small", Codec.text(), timeout);
            reason = reasonOf(hasty.put("z"));
            if (reason != Reason.COMMAND_TIMEOUT && reason != Reason.UNAVAILABLE) {
                break;
            }
        }
        assertEquals(Reason.FULL, reason);
    }

    @Test
    void readersGoOnWhereTheyWere(TestCluster<KvStore> cluster) throws Exception {
        SharedLog<String> events = cluster.node("a").log("events", Codec.text(), LogOption.keep(100));
        events.append("one").get();
        long second = events.append("two").get();
        try (LogReader<String> billing = events.reader("billing")) {
            assertEquals("one", billing.iterator().next());
            billing.seen().get();
        }
        try (LogReader<String> billing =
                        cluster.node("b").log("events", Codec.text()).reader("billing");
                LogReader<String> late = events.readerFrom("late", second);
                LogReader<String> now = events.readerFromNow("now")) {
            assertEquals("two", billing.iterator().next());
            assertEquals("two", late.iterator().next());
            events.append("three").get();
            assertEquals("three", now.iterator().next());
        }
        assertTrue(events.forget("late").get());
        assertFalse(events.forget("late").get());
        assertEquals(3, events.state().entries());
    }

    @Test
    void aReaderHearsOnceThatEntriesAreGone(TestCluster<KvStore> cluster) throws Exception {
        SharedLog<Long> events = cluster.node("a").log("short", Codec.number(), LogOption.keep(1));
        try (LogReader<Long> reader = events.reader("slow")) {
            events.append(0L).get();
            Iterator<Long> entries = reader.iterator();
            assertEquals(0L, entries.next());
            for (long n = 1; n <= 5; n++) {
                events.append(n).get();
            }
            while (events.state().entries() > 1) {
                Thread.sleep(SHORT.toMillis());
            }
            assertEquals(
                    Reason.TRIMMED,
                    assertThrows(QuorateException.class, entries::next).reason());
            assertEquals(5L, reader.iterator().next());
        }
        assertEquals(Set.of("slow"), events.state().behind().keySet());
    }
}
