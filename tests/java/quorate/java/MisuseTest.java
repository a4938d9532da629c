package quorate.java;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.reasonOf;

import clojure.java.api.Clojure;
import java.nio.file.Path;
import java.time.Duration;
import java.time.temporal.ChronoUnit;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.Spliterator;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Wrong and unusual calls either work or say what is wrong. */
class MisuseTest {
    private static final byte[] ONE = {1};
    private static final BlockingQueue<Throwable> ERRORS = new LinkedBlockingQueue<>();
    private static KvStore store;
    private static Object clojureStore;

    @BeforeAll
    static void open(@TempDir Path directory) {
        store = Quorate.kv("a").directory(directory).onError(ERRORS::add).open();
        clojureStore = Clojure.var("quorate.kv", "attach")
                .invoke(Clojure.var("clojure.core", "last")
                        .invoke(Clojure.var("quorate.raft", "running").invoke()));
        store.put("first", ONE).join();
    }

    @AfterAll
    static void close() {
        store.close();
    }

    @Test
    void aMissingResultFieldIsAnErrorAndNotZeroOrFalse() throws ReflectiveOperationException {
        var convert = Written.class.getDeclaredMethod("of", Object.class);
        convert.setAccessible(true);
        assertEquals(new Written(false, 0), convert.invoke(null, Clojure.read("{:succeeded? false, :revision 0}")));
        for (String result : List.of("{:succeeded? true}", "{:revision 1}")) {
            var thrown = assertThrows(Exception.class, () -> convert.invoke(null, Clojure.read(result)));
            assertEquals(IllegalStateException.class, thrown.getCause().getClass());
        }
    }

    private static void refused(String words, Executable... calls) {
        assertAll(Stream.of(calls).map(call -> () -> {
            QuorateException refusal = assertThrows(QuorateException.class, call);
            assertEquals(Reason.INVALID, refusal.reason());
            assertTrue(refusal.getMessage().contains(words), refusal.getMessage());
        }));
    }

    // Null was a key, a value, and a lock that guarded nothing.
    @Test
    void nullIsRefusedByName() {
        assertAll(Stream.<Executable>of(
                        () -> store.put(null, ONE),
                        () -> store.put("null", null),
                        () -> store.put("null", ONE, (PutOption) null),
                        () -> new Txn().whileHeld(null),
                        () -> store.atomically(null, () -> 1),
                        () -> store.watch(Prefix.of("none"), null),
                        () -> store.map("null", null),
                        () -> store.lock(null),
                        () -> JobOption.id(null),
                        () -> store.queue("null", Codec.bytes()).put(null),
                        () -> Quorate.kv("a").onError(null),
                        () -> new Step<>(null, 1))
                .map(call -> () -> assertTrue(assertThrows(NullPointerException.class, call)
                        .getMessage()
                        .startsWith("The argument '"))));
    }

    // A nanosecond counted as zero, for ever overflowed, and poll(ZERO) overlooked jobs.
    @Test
    void durationsAndNumbersWorkOrAreRefused() {
        Duration forEver = ChronoUnit.FOREVER.getDuration();
        assertAll(
                () -> assertTrue(store.put("brief", ONE, PutOption.expiresAfter(Duration.ofNanos(1)))
                        .get()
                        .succeeded()),
                () -> assertEquals(
                        "x",
                        store.value(
                                        "long",
                                        Codec.text(),
                                        "x",
                                        DataOption.expiresAfter(forEver),
                                        DataOption.timeout(forEver))
                                .current(forEver)),
                () -> refused(
                        "zero",
                        () -> JobOption.delay(Duration.ofNanos(-1)),
                        () -> store.queue("poll", Codec.text()).poll(Duration.ZERO)),
                () -> refused(
                        "or more",
                        () -> LogOption.keep(0),
                        () -> store.log("offset", Codec.text()).readerFrom("r", -1)),
                () -> refused("ifAbsent", () -> PutOption.ifRevision(0), () -> new Txn().ifRevision("k", 0)));
    }

    // Zero became a millisecond, too short to get a free lock.
    @Test
    void aFreeLockNeedsNoTime() throws Exception {
        store.acquire("now", LockOption.timeout(Duration.ZERO)).get();
        assertEquals(Reason.LOCK_TIMEOUT, reasonOf(store.acquire("now", LockOption.timeout(Duration.ZERO))));
        assertFalse(store.lock("now").tryLock(0, TimeUnit.SECONDS));
        assertTrue(store.lock("free").tryLock(0, TimeUnit.SECONDS));
    }

    // The last one won, so a write was guarded by only one of its locks.
    @Test
    void optionsMustAgree() throws Exception {
        try (Grant one = store.acquire("one").get();
                Grant two = store.acquire("two").get()) {
            refused(
                    "whileHeld",
                    () -> store.put("k", ONE, PutOption.whileHeld(one), PutOption.whileHeld(two)),
                    () -> new Txn().whileHeld(one).whileHeld(two));
        }
        refused(
                "contradict",
                () -> store.put("k", ONE, PutOption.ifExists(), PutOption.ifAbsent()),
                () -> store.set("k", DataOption.expiresAfter(Duration.ofDays(1)), DataOption.whileOpen()));
        refused("lifetime", () -> store.delete("k", PutOption.whileOpen()));
    }

    // Question marks and replacement characters took their place.
    @Test
    void textsAreNeverAltered() {
        refused(
                "UTF-8",
                () -> Codec.text().encode("a\ud800"),
                () -> Codec.text().encode("\udc00a"),
                () -> Codec.text().decode(new byte[] {-1}));
        assertEquals("\ud83d\ude00\ufffd", Codec.text().decode(Codec.text().encode("\ud83d\ude00\ufffd")));
    }

    // Null bytes were stored, and what decode threw failed the future as it was.
    @Test
    void faultsOfCodecsAreTold() {
        Codec<String> unreadable = Codec.text().as(text -> text.substring(9), text -> text);
        assertAll(
                () -> refused(
                        "returned null",
                        () -> store.map("codec", Codec.bytes().<String>as(bytes -> "", text -> null))
                                .put("k", "x")),
                () -> assertEquals(
                        Reason.OTHER,
                        reasonOf(store.value("unreadable", unreadable, null).update(none -> "x"))),
                () -> assertEquals(
                        Reason.NO_NUMBER,
                        assertThrows(
                                        QuorateException.class,
                                        () -> store.counter("first").get())
                                .reason()));
    }

    // A list that was cut short looked like the last one.
    @Test
    void aScanSaysThatThereIsMoreAndAWatchContinuesIt() throws Exception {
        store.put("big/1", new byte[2 << 20]).get();
        store.put("big/2", new byte[2 << 20]).get();
        ScanPage first = store.scan(Prefix.of("big/"), null, 10).get();
        assertTrue(first.more());
        ScanPage last = store.scan(Prefix.of("big/"), first.next(), 10).get();
        assertEquals("big/2", last.entries().get(0).key());
        assertFalse(last.more());

        long revision = store.delete("big/1").get().revision();
        CompletableFuture<Change> seen = new CompletableFuture<>();
        store.watchAfter(Prefix.of("big/"), first.revision(), seen::complete);
        assertEquals(new Change(Change.Kind.DELETE, "big/1", null, revision), seen.get());
    }

    // Changes whose values were not bytes only went to the log.
    @Test
    void aWatchTellsOfEveryValue() throws Exception {
        CompletableFuture<Change> foreign = new CompletableFuture<>();
        store.watch(Prefix.of("foreign"), foreign::complete);
        Clojure.var("quorate.kv", "put!!").invoke(clojureStore, "foreign", Clojure.read(":other"));
        assertEquals(Change.Kind.UNREADABLE, foreign.get().kind());

        CompletableFuture<Change> seen = new CompletableFuture<>();
        store.watch(Prefix.of("count"), seen::complete);
        store.counter("count").add(7).get();
        assertEquals(7L, Codec.number().decode(seen.get().value()));
        assertEquals(
                7L, Codec.number().decode(store.get("count").get().orElseThrow().value()));
    }

    // The changes that waited still came.
    @Test
    void aClosedWatchIsQuiet() throws Exception {
        List<String> seen = new ArrayList<>();
        CompletableFuture<Watch> self = new CompletableFuture<>();
        CompletableFuture<Change> end = new CompletableFuture<>();
        Watch watch = store.watch(Prefix.of("quiet/"), change -> {
            seen.add(change.key());
            self.join().close();
        });
        store.watch(Prefix.of("end"), end::complete);
        store.transact(new Txn().put("quiet/1", ONE).put("quiet/2", ONE)).get();
        store.put("end", ONE).get();
        self.complete(watch);
        end.get();
        assertEquals(List.of("quiet/1"), seen);
    }

    // It only went to the log.
    @Test
    void whatAListenerThrowsGoesToOnError() throws Exception {
        store.watch(Prefix.of("throw"), change -> {
            throw new IllegalStateException("on purpose");
        });
        store.put("throw", ONE).get();
        assertEquals("on purpose", ERRORS.take().getMessage());
    }

    @Test
    void whatTheListenerOfAViewThrowsGoesToOnError() throws Exception {
        SharedSet set = store.set("listened");
        set.watch((before, after) -> {
            throw new IllegalStateException("on purpose, too");
        });
        set.add("x");
        assertEquals("on purpose, too", ERRORS.take().getMessage());
    }

    // A buffer that was used again changed transactions, and this program's picture of a map.
    @Test
    void arraysStayTheCallers() throws Exception {
        SharedMap<byte[]> map = store.map("arrays", Codec.bytes());
        SharedValue<byte[]> value = store.value("compared", Codec.bytes(), ONE);
        byte[] buffer = {1};
        Txn txn = new Txn().put("array", buffer);
        map.put("read", new byte[] {1});
        map.get("read")[0] = 3;
        CompletableFuture<?> plain = store.put("plain", buffer);
        CompletableFuture<Boolean> set = value.compareAndSet(buffer, buffer);
        CompletableFuture<?> later = map.putAsync("later", buffer);
        buffer[0] = 2;
        CompletableFuture.allOf(plain, set, later, store.transact(txn)).get();
        assertAll(Stream.of(
                        map.get("read"),
                        map.get("later"),
                        value.get(),
                        store.get("array").get().orElseThrow().value(),
                        store.get("plain").get().orElseThrow().value())
                .map(found -> () -> assertArrayEquals(ONE, found)));
        assertTrue(set.get());
    }

    // Arrays were compared by identity.
    @Test
    void recordsWithEqualBytesAreEqual() {
        Set<Record> all = new HashSet<>();
        for (byte[] value : List.of(ONE, ONE.clone())) {
            all.addAll(List.of(
                    new Entry("k", value, 2, 1),
                    new Change(Change.Kind.PUT, "k", value, 2),
                    new DeadLetter<>(value, "why", 1, "id")));
        }
        assertEquals(3, all.size());
        assertEquals("Entry[key=k, value=byte[1], revision=2, created=1]", new Entry("k", ONE, 2, 1).toString());
    }

    // The entry set stood still, and replaceAll removed keys.
    @Test
    void theViewsOfAMapFollowIt() {
        SharedMap<byte[]> map = store.map("views", Codec.bytes());
        Set<Map.Entry<String, byte[]>> entries = map.entrySet();
        map.put("k", ONE);
        assertAll(
                () -> assertEquals(1, entries.size()),
                () -> assertTrue(map.containsValue(ONE.clone()) && entries.contains(Map.entry("k", ONE))),
                () -> assertNull(map.remove(7)),
                () -> assertFalse(store.set("texts").remove(7)),
                () -> map.entrySet().iterator().next().setValue(new byte[] {2}),
                () -> assertThrows(NullPointerException.class, () -> map.replaceAll((key, value) -> null)),
                () -> assertTrue(map.values().remove(new byte[] {2})));
    }

    // It removed a value that it had never tested.
    @Test
    void removeIfSparesWhatWasChangedMeanwhile() {
        SharedMap<Long> map = store.map("spared", Codec.number());
        map.put("k", 0L);
        assertFalse(map.values().removeIf(n -> map.put("k", 1L) == 0));
        assertTrue(map.entrySet().removeIf(entry -> entry.getValue() == 1));
    }

    // Size and elements came from different moments, which toList does not survive.
    @Test
    void aStreamIsOfOneMoment() {
        SharedMap<String> map = store.map("stream", Codec.text());
        SharedSet set = store.set("streamed");
        List<Spliterator<String>> before =
                List.of(map.keySet().spliterator(), map.values().spliterator(), set.spliterator());
        map.put("k", "v");
        set.add("k");
        before.forEach(elements -> assertFalse(elements.tryAdvance(element -> {})));
    }

    // A put took effect with each attempt, also when the transaction did not.
    @Test
    void whatCannotTakePartInATransactionIsRefused() {
        SharedValue<String> value = store.value("part", Codec.text(), "x");
        refused(
                "atomically",
                () -> store.atomically(() -> store.put("apart", ONE)),
                () -> store.atomically(() -> store.get("apart")),
                () -> store.atomically(() -> store.acquire("apart")),
                () -> store.atomically(value::delete));
        assertTrue(store.get("apart").join().isEmpty());
    }

    // Calls threw past the handlers of their futures, and a lock threw Clojure's exception.
    @Test
    void afterCloseFuturesFail(@TempDir Path directory) {
        KvStore closed = Quorate.kv("a").directory(directory).open();
        Lock lock = closed.lock("lock");
        Watch watch = closed.watch(Prefix.of(""), change -> {});
        closed.close();
        assertAll(
                watch::close,
                () -> assertEquals(Reason.SHUTDOWN, reasonOf(closed.put("k", ONE))),
                () -> assertEquals(Reason.SHUTDOWN, reasonOf(closed.acquire("lock"))),
                () -> assertEquals(
                        Reason.SHUTDOWN,
                        assertThrows(QuorateException.class, lock::lockInterruptibly)
                                .reason()),
                () -> assertEquals(
                        Reason.SHUTDOWN,
                        assertThrows(QuorateException.class, lock::tryLock).reason()));
    }

    // The cause was Clojure's exception, and a running server took the codecs that its builder got later.
    @Test
    void aStateTellsWhatItsFunctionDid(@TempDir Path directory) {
        ReplicatedState.Builder<Long, Long, Long> builder =
                Quorate.state("a", 0L, (Long sum, Long n) -> n < 0 ? null : new Step<>(sum + 1 / n, n));
        try (ReplicatedState<Long, Long, Long> state = builder.codecs(Codec.number(), Codec.number())
                .directory(directory)
                .open()) {
            assertAll(
                    () -> assertEquals(
                            ArithmeticException.class,
                            assertThrows(ExecutionException.class, state.submit(0L)::get)
                                    .getCause()
                                    .getCause()
                                    .getClass()),
                    () -> assertTrue(assertThrows(ExecutionException.class, state.submit(-1L)::get)
                            .getMessage()
                            .contains("return a Step")),
                    () -> builder.codecs(Codec.number().as(n -> 9L, n -> n), Codec.number()),
                    () -> assertEquals(1L, state.submit(1L).get()),
                    state::close,
                    () -> assertEquals(Reason.SHUTDOWN, reasonOf(state.submit(1L))));
        }
    }

    // Every text with a colon in front became a keyword.
    @Test
    void onlyAWordBecomesAKeyword(@TempDir Path directory) {
        refused(
                "\"::1\"",
                () -> Quorate.kv("a")
                        .directory(directory)
                        .set("default-command-timeout", "::1")
                        .open());
    }

    // The message was null.
    @Test
    void everyFailureHasAMessage() {
        SharedValue<String> value = store.value("message", Codec.text(), "x");
        CompletableFuture<String> failing = value.update(text -> {
            throw new IllegalStateException();
        });
        assertTrue(assertThrows(ExecutionException.class, failing::get)
                .getCause()
                .getMessage()
                .contains("IllegalStateException"));
        Thread.currentThread().interrupt();
        String message = assertThrows(QuorateException.class, () -> value.await(String::isEmpty, Duration.ofMinutes(1)))
                .getMessage();
        assertTrue(Thread.interrupted() && message.contains("interrupted"));
    }
}
