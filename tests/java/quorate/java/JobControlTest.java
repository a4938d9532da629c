package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Failures.reasonOf;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.until;

import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.Optional;
import java.util.OptionalLong;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.JobInfo.State;
import quorate.java.QuorateException.Reason;

/** Ordering keys, successors, backoff, pausing, schedules, and what listings say about them. */
class JobControlTest {
    private static final Duration SHORT = Duration.ofMillis(20);
    private static final Duration HOUR = Duration.ofHours(1);
    private static final JobId ID = JobId.of("id");
    private static KvStore store;

    @BeforeAll
    static void open(@TempDir Path directory) {
        store = Fixtures.server("a").directory(directory).waitForCluster(LONG).open();
    }

    @AfterAll
    static void close() {
        store.close();
    }

    private static JobQueue<String> queue(String name, QueueOption... options) {
        return store.queue(name, Codec.text(), options);
    }

    private static Job<String> next(JobQueue<String> queue) {
        return queue.poll(LONG).join().orElseThrow();
    }

    private static List<String> values(JobPage<String> page) {
        return page.jobs().stream().map(JobInfo::value).toList();
    }

    private static void assertSince(Instant start, Optional<Instant> time) {
        assertTrue(time.orElseThrow().isAfter(start.minusSeconds(1)), time::toString);
        assertTrue(time.orElseThrow().isBefore(Instant.now().plusSeconds(1)), time::toString);
    }

    @Test
    void aKeyBlocksItsLaterJobsWhichAreListedAsDelayed() {
        JobQueue<String> queue = queue("keys");
        queue.put("a1", JobOption.key("a")).join();
        queue.offer("a2", JobOption.key("a"), JobOption.id("id")).join();
        queue.put("b1", JobOption.key("b")).join();
        assertEquals(
                List.of("a1 READY false", "b1 READY false", "a2 DELAYED true"),
                queue.jobs(null, 10).jobs().stream()
                        .map(job -> job.value() + " " + job.state() + " " + job.blocked())
                        .toList());
        assertEquals(Optional.of("a"), queue.job(ID).orElseThrow().key());
        assertEquals(List.of("a2"), values(queue.blockedJobs(null, 10)));
        assertEquals(List.of(), values(queue.jobs(State.DELAYED, null, 10)));
        JobPage<String> page = queue.jobsWithKey("a", null, 1);
        assertEquals(List.of("a1"), values(page));
        assertEquals(List.of("a2"), values(queue.jobsWithKey("a", page.next(), 10)));

        Job<String> first = next(queue);
        assertEquals("b1", next(queue).value());
        assertEquals(Optional.empty(), queue.poll(SHORT).join());
        first.dead("no").join();
        assertEquals("a2", next(queue).value());
        assertEquals(Optional.of("a"), queue.deadLetters().jobs(null, 1).jobs().get(0).formerKey());
    }

    @Test
    void theEdnViewSharesKeysWithClojure() {
        Fixtures.clojure(store, "(quorate.queues/put!! (quorate.queues/queue store :shared) 1 {:key [:user 7]})");
        JobQueue<Object> queue = store.edn().queue(":shared", Codec.edn());
        queue.put(2L, JobOption.key("[:user 7]")).join();
        JobInfo<Object> second = queue.jobsWithKey("[:user 7]", null, 10).jobs().get(1);
        assertTrue(second.blocked());
        assertEquals(Optional.of("[:user 7]"), second.key());
        assertEquals(":shared", queue.take().join().queueName());
    }

    @Test
    void aHeldJobKeepsItsLatestSuccessor() {
        JobQueue<String> queue = queue("successors");
        JobOption id = JobOption.id("id");
        assertEquals(new SuccessorOffer(Offer.Result.ADDED, false), queue.offerSuccessor("1", id).join());
        assertEquals(new SuccessorOffer(Offer.Result.REPLACED, false), queue.offerSuccessor("2", id).join());
        Job<String> running = next(queue);
        assertFalse(queue.job(ID).orElseThrow().hasSuccessor());
        assertEquals(new SuccessorOffer(Offer.Result.REPLACED, true), queue.offerSuccessor("3", id).join());
        assertEquals(new Offer(ID, Offer.Result.REPLACED), queue.offer("4", id, JobOption.successor()).join());
        assertTrue(queue.job(ID).orElseThrow().hasSuccessor());
        assertEquals(1, queue.stats().successors());
        running.done().join();
        assertEquals("4", next(queue).value());
        assertFails(Reason.INVALID, "id", () -> queue.offerSuccessor("5"));
    }

    @Test
    void postponingUsesNoAttempt() {
        JobQueue<String> queue = queue("postponed", QueueOption.attempts(1));
        queue.put("x", JobOption.id("id")).join();
        next(queue).postpone(HOUR).join();
        assertTrue(queue.job(ID).orElseThrow().dueIn().orElseThrow().compareTo(HOUR.dividedBy(2)) > 0);
        queue.reschedule(ID, Duration.ZERO).join();

        Job<String> again = next(queue);
        assertEquals(1, again.attempt());
        Instant later = Instant.parse("2099-01-01T00:00:00Z");
        assertNull(store.atomically(() -> again.postpone(later)).join());
        assertEquals(Optional.of(later), queue.job(ID).orElseThrow().dueAt());
        assertEquals(0, queue.job(ID).orElseThrow().attempts());
    }

    @Test
    void theBackoffIsCappedAndAListingShowsTheFailureAndTheHolder() {
        JobQueue<String> queue = queue(
                "backoff",
                QueueOption.retryAfter(HOUR.dividedBy(2)),
                QueueOption.maxBackoff(HOUR.dividedBy(2)),
                QueueOption.jitter(0.25));
        assertEquals(
                new QueueControls(false, OptionalLong.empty(), Optional.of(HOUR.dividedBy(2)), 0.25), queue.controls());
        Instant start = Instant.now();
        queue.put("x", JobOption.id("id")).join();
        Job<String> job = next(queue);
        JobInfo<String> held = queue.job(ID).orElseThrow();
        assertEquals(Optional.of("a"), held.holder());
        assertSince(start, held.heldSince());
        assertEquals(Optional.empty(), held.lastError());

        job.retry().join();
        JobInfo<String> failed = queue.job(ID).orElseThrow();
        assertEquals(Optional.of("A retry was requested."), failed.lastError());
        assertSince(start, failed.failedAt());
        assertFalse(failed.crashed());
        assertEquals(Optional.empty(), failed.holder());

        // Without the cap, the second backoff would be at least 45 minutes.
        queue.reschedule(ID, Duration.ZERO).join();
        next(queue).fail("Mailbox full").join();
        assertEquals(Optional.of("Mailbox full"), queue.job(ID).orElseThrow().lastError());
        Duration backoff = queue.job(ID).orElseThrow().dueIn().orElseThrow();
        assertTrue(backoff.toMinutes() < 40, backoff::toString);
    }

    @Test
    void aPauseAndTheConcurrencyLimitHoldJobsBack() {
        JobQueue<String> queue = queue("flow", QueueOption.concurrency(1));
        List.of("1", "2").forEach(value -> queue.put(value).join());
        queue.pause().join();
        assertEquals(Optional.empty(), queue.poll(SHORT).join());
        assertTrue(queue.stats().paused());
        assertEquals(new QueueControls(true, OptionalLong.of(1), Optional.empty(), 0.2), queue.controls());

        queue.resume().join();
        assertEquals("1", next(queue).value());
        assertEquals(Optional.empty(), queue.poll(SHORT).join());
        queue.configure(QueueOption.unlimitedConcurrency()).join();
        assertEquals("2", next(queue).value());
        assertEquals(new QueueControls(false, OptionalLong.empty(), Optional.empty(), 0.2), queue.controls());
    }

    @Test
    void statisticsCountEachState() {
        JobQueue<String> queue = queue("stats");
        assertEquals(Optional.empty(), queue.stats().oldestAge());
        for (int i = 0; i < 9; i++) {
            queue.put("x").join();
        }
        for (int i = 0; i < 6; i++) {
            queue.put("x", JobOption.key("k")).join();
        }
        next(queue).done().join();
        next(queue).dead("no").join();
        next(queue).retry(HOUR).join();
        next(queue).retry(HOUR).join();
        next(queue);
        QueueStats stats = queue.stats();
        assertEquals(
                "QueueStats[ready=5, delayed=2, held=1, blocked=5, successors=0, dead=1, completed=1, failed=3,"
                        + " paused=false]",
                stats.toString());
        assertEquals(13, stats.jobs());
        assertEquals(queue.state().bytes(), stats.bytes());
        assertTrue(stats.oldestAge().isPresent());
    }

    @Test
    void aScheduleCanRunNowUnlessItsJobIsUnfinished() {
        JobQueue<String> queue = queue("run-now");
        Recurrence distant = Recurrence.every(HOUR, Instant.parse("2099-01-01T00:00:00Z"));
        queue.schedule("s", "x", distant, ScheduleOption.skipIfUnfinished()).join();
        assertTrue(queue.schedules().get(0).skipsIfUnfinished());
        JobId id = queue.runSchedule("s").join().orElseThrow();
        assertEquals("x", queue.job(id).orElseThrow().value());
        assertEquals(id, next(queue).jobId());
        assertEquals(Optional.empty(), queue.runSchedule("s").join());

        queue.schedule("s", "x", distant).join();
        assertFalse(queue.schedules().get(0).skipsIfUnfinished());
        assertTrue(queue.runSchedule("s").join().isPresent());
        assertEquals(Reason.INVALID, reasonOf(queue.runSchedule("missing")));
    }

    @Test
    void aCronExpressionCanHaveSeconds() {
        JobQueue<String> queue = queue("seconds");
        Recurrence everySecond = Recurrence.cron("* * * * * ?", ZoneId.of("UTC"));
        queue.schedule("s", "x", everySecond, ScheduleOption.skipIfUnfinished()).join();
        assertEquals(everySecond, queue.schedules().get(0).recurrence());
        next(queue);
        Optional<Instant> first = queue.schedules().get(0).last();
        until(() -> !first.equals(queue.schedules().get(0).last()));
        assertEquals(1, queue.stats().jobs());
        queue.delete().join();
    }

    @Test
    void badOptionsAreRefused() {
        for (double jitter : new double[] {-0.1, 1.1, Double.NaN}) {
            assertFails(Reason.INVALID, "from 0 to 1", () -> QueueOption.jitter(jitter));
        }
        assertFails(Reason.INVALID, "concurrency", () -> QueueOption.concurrency(0));
        assertFails(Reason.INVALID, "1000", () -> queue("bad", QueueOption.concurrency(1001)));
        assertFails(Reason.INVALID, "configure", () -> queue("bad", QueueOption.unlimitedConcurrency()));
        JobQueue<String> queue = queue("bad");
        assertFails(Reason.INVALID, "pause", () -> store.atomically(queue::pause));
    }
}
