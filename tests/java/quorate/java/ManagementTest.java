package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import java.net.URI;
import java.time.Duration;
import java.time.Instant;
import java.time.LocalDate;
import java.time.ZoneId;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.Set;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** Everything that can be created can be listed, inspected, changed and deleted. */
class ManagementTest {
    private static final Duration HOUR = Duration.ofHours(1);
    private static final Instant LATER = Instant.parse("2099-01-31T09:00:00Z");

    @RegisterExtension
    static final ClusterExtension SERVERS =
            new ClusterExtension(1, name -> Quorate.kv(name).set("default-command-timeout", 30_000));

    @Test
    void queueOptionsAreStoredUntilTheQueueIsDeleted(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("options", Codec.text());
        JobQueue.Options defaults = queue.options();
        assertEquals(0, queue.state().jobs());
        assertFalse(queue.exists());
        store.queue("options", Codec.text(), QueueOption.limit(7), QueueOption.deadLettersTo("failed"));
        assertEquals(
                new JobQueue.Options(25, HOUR, OptionalLong.of(7), OptionalLong.empty(), Optional.of("failed")),
                queue.configure(QueueOption.retryAfter(HOUR)).get());
        queue.put("x").get();
        queue.take().get().dead("why").get();
        assertEquals(1, store.queue("failed", Codec.bytes()).state().jobs());
        assertEquals("why", queue.deadLetters().take().get().value().reason());
        assertEquals(
                new JobQueue.Options(25, HOUR, OptionalLong.empty(), OptionalLong.empty(), Optional.empty()),
                queue.configure(QueueOption.unlimited(), QueueOption.defaultDeadLetters()).get());
        assertThrows(QuorateException.class, () -> store.queue("options", Codec.text(), QueueOption.unlimited()));
        assertTrue(store.catalog().queues().contains("options"));
        assertTrue(store.catalog().declarations().stream().anyMatch(found -> found.prefix().contains("options")));
        assertTrue(queue.delete().get());
        assertFalse(store.catalog().queues().contains("options"));
        assertEquals(defaults, queue.options());
    }

    @Test
    void logOptionsAndReadersAreStoredUntilTheLogIsDeleted(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        store.log("kept", Codec.text(), LogOption.keep(HOUR), LogOption.limit(9));
        SharedLog<String> log = store.log("kept", Codec.text());
        assertEquals(Optional.of(HOUR), log.options().keepAge());
        log.reader("audit").close();
        log.append("x").get();
        assertEquals(1, log.readers().get("audit").behind());
        SharedLog.Options changed = log.configure(LogOption.keepUntilSeen()).get();
        assertEquals(Optional.empty(), changed.keepAge());
        assertEquals(OptionalLong.of(9), changed.limit());
        assertEquals(OptionalLong.empty(), log.configure(LogOption.unlimited()).get().limit());
        assertTrue(store.catalog().logs().contains("kept"));
        assertTrue(log.delete().get());
        assertEquals(Map.of(), log.readers());
        assertFalse(log.exists());
    }

    @Test
    void jobsAreListedRescheduledAndCancelled(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("jobs", Codec.text());
        JobId id = JobId.of("id");
        JobOption named = JobOption.id("id");
        assertEquals(new Offer(id, Offer.Result.ADDED), queue.offer("a", named).get());
        assertEquals(Offer.Result.DUPLICATE, queue.offer("b", named).get().result());
        Offer replaced = queue.offer("c", named, JobOption.replace(), JobOption.at(LATER)).get();
        assertEquals(Offer.Result.REPLACED, replaced.result());
        assertEquals(Optional.of(LATER), queue.job(id).orElseThrow().dueAt());
        assertTrue(queue.reschedule(id, HOUR).get());
        assertTrue(queue.job(id).orElseThrow().dueIn().isPresent());

        String number = queue.put("d").get();
        JobId generated = JobId.generated(Long.parseLong(number));
        JobPage<String> first = queue.jobs(null, 1);
        assertEquals("c", first.jobs().get(0).value());
        assertEquals(generated, queue.jobs(first.next(), 9).jobs().get(0).id());
        assertEquals(1, queue.jobs(JobInfo.State.READY, null, 9).jobs().size());
        assertFalse(queue.cancel(JobId.of(number)).get(), "a chosen id never matches a generated one");
        assertTrue(queue.cancel(generated).get());
        assertTrue(queue.reschedule(id, Instant.EPOCH).get());
        assertEquals(JobInfo.State.READY, queue.job(id).orElseThrow().state());
        assertEquals(1, queue.purge().get());
        assertEquals(Optional.empty(), queue.job(id));
    }

    @Test
    void schedulesEnqueueJobs(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("ticks", Codec.text());
        Recurrence nightly = Recurrence.cron("0 3 * * *", ZoneId.of("Europe/Berlin"));
        Recurrence often = Recurrence.every(Duration.ofSeconds(1));
        queue.schedule("a", "tick", nightly).get();
        queue.schedule("b", "tick", often).get();
        assertEquals(LATER, queue.schedule("c", "never", Recurrence.every(HOUR, LATER)).get());
        assertEquals(
                List.of(nightly, often, Recurrence.every(HOUR, LATER)),
                queue.schedules().stream().map(Schedule::recurrence).toList());
        assertEquals("never", queue.schedules().get(2).value());
        assertEquals("tick", queue.job(queue.take().get().jobId()).orElseThrow().value());
        assertTrue(queue.unschedule("b").get());
        assertFalse(queue.unschedule("b").get());
    }

    @Test
    void everyWriteCanSetOrKeepAnExpiry(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        PutOption keep = PutOption.keepTtl();
        store.add("rate", 1, PutOption.expiresAt(LATER), keep).get();
        assertEquals(OptionalLong.of(2), store.add("rate", 1, PutOption.expiresAfter(HOUR), keep).get());
        assertEquals(OptionalLong.empty(), store.add("rate", 1, PutOption.ifAbsent()).get());
        store.transact(new Txn().add("rate", 1, keep).add("plain", 1).put("here", new byte[1], PutOption.whileOpen()))
                .get();
        try (SharedCounter rate = store.counter("rate", DataOption.keepTtl())) {
            assertEquals(4, rate.add(1).get());
            assertEquals(Optional.of(LATER), store.ttl("rate").get().orElseThrow().at());
            rate.delete().get();
        }
        store.counter("rate", DataOption.expiresAfter(HOUR)).close();
        assertEquals(Optional.empty(), store.ttl("rate").get(), "opening writes nothing");
        assertTrue(store.ttl("plain").get().orElseThrow().permanent());
        store.put("here", new byte[2], keep).get();
        assertTrue(store.ttl("here").get().orElseThrow().ephemeral());
        assertThrows(QuorateException.class, () -> new Txn().add("rate", 1, PutOption.ifAbsent()));
        assertThrows(QuorateException.class, () -> store.delete("rate", keep));
    }

    @Test
    void queuesCombineWithTransactionsAndLocks(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        JobQueue<String> queue = store.queue("series", Codec.text(), QueueOption.limit(1));
        SharedLog<String> log = store.log("fenced", Codec.text());
        Grant grant = store.acquire("fence").get();
        queue.put("first", JobOption.id("run"), JobOption.whileHeld(grant)).get();
        log.appendWhileHeld("x", grant).get();
        Job<String> job = queue.take().get();
        store.atomically(grant, () -> {
            job.done();
            return queue.put("second", JobOption.id("run"));
        });
        assertEquals("second", queue.job(JobId.of("run")).orElseThrow().value());
        grant.release().get();
        assertEquals(Reason.LOST, reasonOf(queue.put("late", JobOption.whileHeld(grant))));
        assertEquals(Reason.LOST, reasonOf(log.appendWhileHeld("late", grant)));
    }

    @Test
    void locksAreListedAndReentrantByName(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        store.lock("twice").lock();
        assertTrue(store.lock("twice").tryLock());
        store.lock("twice").unlock();
        assertTrue(store.catalog().locks().contains("twice"));
        try (View<Optional<Leader>> leader = store.leader("twice")) {
            assertEquals(
                    new Catalog.LockInfo(List.of(leader.get().orElseThrow()), List.of()),
                    store.catalog().lock("twice"));
        }
        store.lock("twice").unlock();
        assertThrows(IllegalMonitorStateException.class, store.lock("twice")::unlock);
    }

    @Test
    void closedAndDeletedDataLeavesNothing(TestCluster<KvStore> cluster) throws Exception {
        KvStore store = cluster.node("a");
        Catalog catalog = store.catalog();
        Watch watch = store.watch(Prefix.of("watched/"), change -> {});
        try (SharedMap<LocalDate> days = store.map("days", Codec.parsing(LocalDate::parse));
                SharedValue<URI> link = store.value("link", Codec.parsing(URI::create), URI.create("urn:a"))) {
            days.put("leap", LocalDate.of(2028, 2, 29));
            assertEquals(LocalDate.of(2028, 2, 29), days.get("leap"));
            assertEquals(URI.create("urn:a"), link.get());
            assertTrue(catalog.names().toList().containsAll(List.of("days", "link")));
            assertEquals(Set.of("days", "link"), Set.copyOf(catalog.opened()));
            assertEquals(Optional.of(new Catalog.DataInfo(false, 1)), catalog.data("days"));
            assertEquals(List.of("watched/"), catalog.watches());
            days.clear();
            link.delete().get();
        }
        watch.close();
        assertEquals(List.of(), catalog.opened());
        assertEquals(List.of(), catalog.watches());
        assertEquals(Optional.empty(), catalog.data("days"));
    }
}
