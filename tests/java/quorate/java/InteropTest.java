package quorate.java;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.server;
import static quorate.java.Fixtures.text;

import clojure.java.api.Clojure;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.nio.file.Path;
import java.time.Instant;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Java shares its data with Clojure and HTTP. */
@Timeout(180)
class InteropTest {
    record User(String fullName, List<Integer> scores) {}

    private static final Codec<User> USERS = Codec.record(User.class);
    private static KvStore store;
    private static KvStore edn;

    @BeforeAll
    static void open(@TempDir Path directory) {
        store = server("a").directory(directory).waitForCluster(LONG).open();
        edn = store.edn();
    }

    @AfterAll
    static void close() {
        store.close();
    }

    private static void assertClojure(String expected, String code) {
        assertEquals(Clojure.read(expected), clojure(store, code));
    }

    private static List<String> keys(KvStore view, Prefix prefix) {
        List<String> keys = new ArrayList<>();
        String after = null;
        do {
            ScanPage page = view.scan(prefix, after, 1).join();
            page.entries().forEach(entry -> keys.add(entry.key()));
            after = page.next();
        } while (after != null);
        return keys;
    }

    @Test
    void typedKeysCanBeReadListedWatchedAndWritten() throws Exception {
        BlockingQueue<Change> changes = new LinkedBlockingQueue<>();
        edn.watch(Prefix.of("[:order]"), changes::add);
        clojure(store, "(quorate.kv/put!! store [:order 1] {:state :new}) (quorate.kv/put!! store [:order 2] nil)");
        Change change = changes.take();
        assertEquals("[:order 1] {:state :new}", change.key() + " " + text(change.value()));
        assertEquals("nil", text(edn.get("[:order 2]").get().orElseThrow().value()));
        assertEquals(List.of("[:order 1]", "[:order 2]"), keys(edn, Prefix.of("[:order]")));

        Txn txn = new Txn()
                .ifValue("[:order 1]", change.value())
                .put(":last", bytes("#{1}"))
                .delete("[:order 2]");
        assertTrue(edn.transact(txn).get().succeeded());
        edn.put("[:order 3]", bytes("[:a]"), PutOption.ifAbsent()).get();
        edn.add(":sum", 5).get();
        assertClojure("[#{1} [:a] 5]", "(map #(:value (quorate.kv/get!! store %)) [:last [:order 3] :sum])");
        edn.put("nil", bytes("0")).get();
        assertTrue(keys(edn, Prefix.ALL).containsAll(List.of(":last", "[:order 3]")));
        assertTrue(edn.get("[:order 2]").get().isEmpty());
        assertFails(Reason.INVALID, "EDN", () -> edn.put(":bad", bytes("{")));
    }

    @Test
    void aKeywordKeyCanBeWatched() throws Exception {
        CompletableFuture<Change> seen = new CompletableFuture<>();
        edn.watchKey(":mode", seen::complete);
        clojure(store, "(quorate.kv/put!! store :modes 1) (quorate.kv/put!! store :mode :fast)");
        assertEquals(":fast", text(seen.get().value()));
    }

    @Test
    void structuresWithKeywordNamesAreShared() throws Exception {
        clojure(store, """
                (swap! (quorate.data/map store :users) assoc 7 {:full-name "Ann", :scores [1]}, :none nil)
                (swap! (quorate.data/set store :tags) conj :red)
                (quorate.data/atom store :limits {:max 1})""");
        SharedMap<User> users = edn.map(":users", USERS);
        users.remove(":none");
        assertEquals(Map.of("7", new User("Ann", List.of(1))), Map.copyOf(users));
        users.put(Edn.write("7"), new User("Bob", List.of()));
        assertEquals(Set.of("7", "\"7\""), users.keySet());
        assertTrue(users.values().removeIf(user -> user.fullName().equals("Ann")));

        SharedSet tags = edn.set(":tags");
        SharedValue<Object> limits = edn.value(":limits", Codec.edn(), null);
        assertTrue(
                limits.compareAndSet(Map.of(Edn.keyword("max"), 1), List.of(2)).get());
        assertTrue(store.atomically(() -> tags.contains(":red") && tags.remove(":red") && tags.add("[1]")));
        assertClojure("{\"7\" {:full-name \"Bob\", :scores []}}", "@(quorate.data/map store :users)");
        assertClojure("[#{[1]} [2]]", "[@(quorate.data/set store :tags) @(quorate.data/atom store :limits)]");
        assertTrue(edn.catalog().names().toList().containsAll(List.of(":users", ":tags", ":limits")));
        assertEquals(1, edn.catalog().data(":users").orElseThrow().entries());
    }

    @Test
    void derivedCodecsStoreDataAndCopyIt() throws Exception {
        store.value("uri", Codec.edn().asChecked(data -> new URI((String) data), URI::toString), URI.create("urn:a"));
        assertClojure("\"urn:a\"", "@(quorate.data/atom store \"uri\")");
        assertFails(Reason.INVALID, "Codec.edn()", store.value("uri", Codec.text(), null)::get);

        List<Long> mutable = new ArrayList<>(List.of(1L));
        SharedValue<Object> value = store.value("copied", Codec.edn(), null);
        CompletableFuture<Void> set = value.set(mutable);
        mutable.clear();
        set.get();
        assertEquals(List.of(1L), value.get());
    }

    @Test
    void queuesLogsAndLocksAreShared() throws Exception {
        clojure(store, """
                @(quorate.queues/put! (quorate.queues/queue store :mail) {:full-name "Ann", :reason "welcome"})
                @(quorate.locks/acquire! store :nightly)""");
        assertEquals(
                Optional.of("[:mail :dead]"),
                edn.queue(":mail", USERS).options().deadLettersTo());
        JobQueue<User> mail = edn.queue(":mail", USERS, QueueOption.deadLettersTo(":failed"));
        assertEquals(Optional.of(":failed"), mail.options().deadLettersTo());
        assertEquals(Optional.empty(), mail.jobs(null, 1).jobs().get(0).deadReason());
        User ann = new User("Ann", null);
        try (Job<User> job = mail.take().get()) {
            assertEquals(ann, job.value());
            job.dead("bounced").get();
        }
        assertClojure("1", "(:count @(quorate.queues/queue store :failed))");
        mail.schedule(":digest", ann, Recurrence.every(LONG, Instant.parse("2099-01-01T00:00:00Z")))
                .get();
        assertClojure("[:digest]", "(map :id (quorate.queues/schedules (quorate.queues/queue store :mail)))");
        assertTrue(mail.unschedule(mail.schedules().get(0).id()).get());

        SharedLog<User> log = edn.log(":signups", USERS);
        log.append(ann).get();
        assertClojure(
                "{:full-name \"Ann\"}",
                "(with-open [r (quorate.queues/reader (quorate.queues/log store :signups) :audit)] (first r))");
        assertEquals(Set.of(":audit"), log.readers().keySet());
        assertTrue(log.forget(":audit").get());

        assertFalse(edn.lock(":nightly").tryLock());
        assertTrue(store.lock(":nightly").tryLock());
    }

    @Test
    void rawKeysAreThoseOfHttp() throws Exception {
        KvStore raw = store.raw();
        CompletableFuture<Change> seen = new CompletableFuture<>();
        raw.watch(Prefix.of("web/"), seen::complete);
        try (HttpApi api = HttpApi.of(store).timeout(LONG).serve(0);
                Grant grant = store.acquire("web").get()) {
            HttpClient http = HttpClient.newHttpClient();
            URI uri = URI.create("http://127.0.0.1:" + api.port() + "/web/%C3%A4");
            http.send(
                    HttpRequest.newBuilder(uri)
                            .PUT(HttpRequest.BodyPublishers.ofString("curl"))
                            .build(),
                    HttpResponse.BodyHandlers.discarding());
            assertEquals("web/\u00e4", seen.get().key());
            assertEquals("curl", text(raw.get("web/\u00e4").get().orElseThrow().value()));
            assertTrue(store.get("web/\u00e4").get().isEmpty());
            raw.put("web/\u00e4", bytes("java"), PutOption.whileHeld(grant)).get();
            assertEquals(
                    "java",
                    http.send(HttpRequest.newBuilder(uri).build(), HttpResponse.BodyHandlers.ofString())
                            .body());
        }
        assertFails(Reason.INVALID, "raw view", () -> raw.map("m", Codec.text()));
    }

    @Test
    void rawKeysNeedNotBeUtf8() throws Exception {
        clojure(store, "(doseq [b [-128 -1 65]] @(quorate.kv/raw-put! store (byte-array [33 b]) (byte-array [b])))");
        assertEquals(List.of("!A", "!\udc80", "!\udcff"), keys(store.raw(), Prefix.of("!")));
        assertArrayEquals(
                new byte[] {-1}, store.raw().get("!\udcff").get().orElseThrow().value());
    }

    @Test
    void aClojureRecordNeedsNoClass() {
        Object fields = Clojure.read("{:full-name \"Ann\"}");
        clojure(store, "(quorate.kv/put!! store :record (tagged-literal 'elsewhere.User " + fields + "))");
        assertEquals(new User("Ann", null), edn.value(":record", USERS, null).get());
    }

    @Test
    void aCommandNeedsNoClass(@TempDir Path directory) {
        try (var state = Quorate.state("", (String last, User user) -> new Step<>(user.fullName(), 0L))
                .codecs(USERS, Codec.text())
                .directory(directory)
                .set("default-command-timeout", LONG.toMillis())
                .open()) {
            Object entry = clojure(store, "(quorate.impl.UnknownRecord. 'elsewhere.User {:full-name \"Ann\"})");
            Clojure.var("quorate.raft", "submit!!").invoke(state.unwrap(), entry);
            assertEquals("Ann", state.current());
        }
    }

    @Test
    void unverifiedLettersAreRetriedOnRequest() throws Exception {
        JobQueue<Object> former = store.queue("former", Codec.edn());
        former.put(Edn.read("{:queue \"origin\", :job 1, :id \"x\"}")).get();
        JobQueue<Object> origin = store.queue("origin", Codec.edn());
        assertEquals(0, origin.retryDeadFrom(former, false).get());
        assertEquals(1, origin.retryDeadFrom(former, true).get());
    }
}
