package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Failures.reasonOf;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.clojure;

import java.net.URI;
import java.util.Arrays;
import java.util.HashSet;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.IntFunction;
import java.util.stream.Stream;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.QuorateException.Reason;
import quorate.java.junit.ClusterExtension;

/** An old version of an application, on a client, shares data with a new one, on a member. */
class VersionsTest {
    @RegisterExtension
    static final ClusterExtension SERVERS =
            new ClusterExtension(1, name -> Quorate.kv(name).set("default-command-timeout", 30_000));

    enum OldPlan {
        FREE
    }

    enum NewPlan {
        FREE,
        SECRET
    }

    record OldUser(int age, OldPlan plan) {
        OldUser older() {
            return new OldUser(age + 1, plan);
        }
    }

    record NewUser(int age, NewPlan plan, String email) {}

    private static final Codec<OldUser> OLD = Codec.record(OldUser.class);
    private static final Codec<NewUser> NEW = Codec.record(NewUser.class);
    private static final OldUser ONE = new OldUser(1, OldPlan.FREE);
    private static final OldUser TWO = ONE.older();

    private static KvStore member;
    private static KvStore client;

    @BeforeAll
    static void connect(TestCluster<KvStore> cluster) {
        member = cluster.node("a");
        client = cluster.client();
    }

    @AfterAll
    static void disconnect() {
        client.close();
    }

    private static NewUser user(int age, String email) {
        return new NewUser(age, NewPlan.FREE, email);
    }

    /** Runs each write directly and in a transaction, after {@code prepare} and before {@code check}. */
    private static void each(Runnable prepare, List<Runnable> writes, Runnable check) {
        for (int i = 0; i < 2 * writes.size(); i++) {
            Runnable write = writes.get(i / 2);
            prepare.run();
            try {
                if (i % 2 == 0) {
                    write.run();
                } else {
                    client.atomically(() -> {
                        write.run();
                        return null;
                    });
                }
                check.run();
            } catch (AssertionError | RuntimeException failure) {
                throw new AssertionError("Write " + i / 2 + (i % 2 == 0 ? ": " : ", atomically: ") + failure, failure);
            }
        }
    }

    /** Waits until the client's cache is up to date, without decoding anything. */
    private static void catchUp(SharedMap<?> map) {
        map.current(LONG);
    }

    // Each of these erased the email.
    @Test
    void everyUpdateOfAMapKeepsUnknownFields() {
        SharedMap<NewUser> fresh = member.map("writes", NEW);
        SharedMap<OldUser> old = client.map("writes", OLD);
        SharedMap<Integer> ages = client.map("writes", OLD.as(OldUser::age, age -> new OldUser(age, OldPlan.FREE)));
        each(
                () -> {
                    fresh.put("k", user(1, "a@b"));
                    catchUp(old);
                },
                List.of(
                        () -> old.compute("k", (key, user) -> user.older()),
                        () -> old.computeIfPresent("k", (key, user) -> user.older()),
                        () -> old.computeAsync("k", (key, user) -> user.older()).join(),
                        () -> old.merge("k", ONE, (user, given) -> user.older()),
                        () -> old.replaceAll((key, user) -> user.older()),
                        () -> assertTrue(old.replace("k", ONE, TWO)),
                        () -> client.atomically(() -> old.put("k", old.get("k").older())),
                        () -> client.atomically(() -> old.replace("k", old.putIfAbsent("k", ONE).older())),
                        () -> client.atomically(() -> old.putAsync("k", new OldUser(ages.get("k") + 1, OldPlan.FREE))),
                        () -> client.atomically(() -> {
                            old.forEach((key, user) -> old.put(key, new OldUser(7, user.plan())));
                            return old.put("k", TWO);
                        }),
                        () -> assertEquals(ONE, old.entrySet().iterator().next().setValue(TWO)),
                        () -> ages.merge("k", 1, Integer::sum)),
                () -> assertEquals(Map.of("k", user(2, "a@b")), fresh.current(LONG)));
        assertNull(old.replace("absent", ONE));
        assertTrue(old.remove("k", TWO));
        assertEquals(Map.of(), fresh.current(LONG));
    }

    @Test
    void everyUpdateOfAValueKeepsUnknownFields() {
        SharedValue<NewUser> fresh = member.value("value", NEW, null);
        SharedValue<OldUser> old = client.value("value", OLD, null);
        each(
                () -> {
                    fresh.set(user(1, "a@b")).join();
                    old.current(LONG);
                },
                List.of(
                        () -> assertEquals(TWO, old.update(OldUser::older).join()),
                        () -> client.atomically(() -> old.set(old.get().older())),
                        () -> assertTrue(old.compareAndSet(ONE, TWO).join())),
                () -> assertEquals(user(2, "a@b"), fresh.current(LONG)));
    }

    // The new value got the email of an unrelated one.
    @Test
    void aBlindWriteReplacesTheValueOutright() {
        SharedMap<NewUser> fresh = member.map("blind", NEW);
        SharedMap<OldUser> old = client.map("blind", OLD);
        fresh.put("other", user(1, "c@d"));
        each(
                () -> {
                    fresh.put("k", user(1, "a@b"));
                    catchUp(old);
                    client.atomically(() -> old.get("k"));
                },
                List.of(
                        () -> assertEquals(ONE, old.put("k", TWO)),
                        () -> assertEquals(ONE, old.putAsync("k", TWO).join()),
                        () -> assertEquals(ONE, old.replace("k", TWO)),
                        () -> old.putAll(Map.of("k", TWO)),
                        () -> old.put("k", old.get("other").older()),
                        () -> {
                            assertTrue(old.size() == 2 && old.containsKey("k") && old.containsValue(ONE));
                            old.put("k", ONE);
                            old.put("k", TWO);
                        }),
                () -> assertEquals(user(2, null), fresh.current(LONG).get("k")));

        SharedValue<NewUser> value = member.value("blind value", NEW, null);
        SharedValue<OldUser> oldValue = client.value("blind value", OLD, null);
        each(
                () -> value.set(user(1, "a@b")).join(),
                List.of(() -> oldValue.set(TWO).join()),
                () -> assertEquals(user(2, null), value.current(LONG)));
    }

    record Account(Long id, int age, String email) {}

    /** The old version writes {@code written} over an account without reading it. */
    private static <T extends Record> void assertBlindWrite(Class<T> type, T written, Account expected) {
        SharedMap<Account> map = member.map("accounts", Codec.record(Account.class));
        SharedValue<Account> value = member.value("account", Codec.record(Account.class), null);
        SharedMap<T> oldMap = client.map("accounts", Codec.record(type));
        SharedValue<T> oldValue = client.value("account", Codec.record(type), null);
        each(
                () -> {
                    map.put("k", new Account(1L, 1, "a@b"));
                    value.set(new Account(1L, 1, "a@b")).join();
                },
                List.of(() -> {
                    oldMap.put("k", written);
                    oldValue.set(written).join();
                }),
                () -> assertEquals(
                        List.of(expected, expected), List.of(map.current(LONG).get("k"), value.current(LONG))));
    }

    @Test
    void aBlindWriteOfTheSameRecordKeepsUnknownFields() {
        record Plain(int age) {}
        record WithId(Long id, int age) {}
        @Codec.IdentifiedByKey
        record Keyed(int age) {}

        assertBlindWrite(Plain.class, new Plain(1), new Account(1L, 1, "a@b"));
        assertBlindWrite(WithId.class, new WithId(1L, 2), new Account(1L, 2, "a@b"));
        assertBlindWrite(WithId.class, new WithId(2L, 1), new Account(2L, 1, null));
        assertBlindWrite(Keyed.class, new Keyed(2), new Account(1L, 2, "a@b"));
    }

    /** {@code make} returns values that do not equal their decoded copies. */
    private static <T> void assertMatchesWhatWasRead(String name, Codec<T> codec, IntFunction<T> make) {
        SharedMap<T> map = client.map(name, codec);
        map.put("k", make.apply(1));
        assertFalse(map.replace("k", make.apply(2), make.apply(3)));
        assertFalse(map.remove("k", make.apply(2)) || map.remove("k", "1") || map.remove("k", null));
        assertTrue(map.containsValue(map.get("k")) && map.entrySet().containsAll(map.entrySet()));
        assertTrue(map.replace("k", map.get("k"), make.apply(2)));
        assertTrue(map.remove("k", map.get("k")));
        map.put("k", make.apply(1));
        assertTrue(map.values().remove(map.get("k")));

        SharedValue<T> value = client.value(name + " value", codec, make.apply(1));
        assertFalse(value.compareAndSet(make.apply(2), make.apply(3)).join());
        assertTrue(value.compareAndSet(value.get(), make.apply(2)).join());
    }

    // Retry loops never ended.
    @Test
    void aValueThatWasJustReadMatches() {
        record Document(byte[] body) {}
        record Longer(byte[] body, String author) {}

        assertMatchesWhatWasRead("array", Codec.record(Document.class), n -> new Document(new byte[] {(byte) n}));
        assertMatchesWhatWasRead(
                "no equals", Codec.text().as(StringBuilder::new, Object::toString), n -> new StringBuilder("" + n));

        member.map("array", Codec.record(Longer.class)).put("k", new Longer(new byte[] {1}, "ada"));
        SharedMap<Document> old = client.map("array", Codec.record(Document.class));
        assertTrue(old.remove("k", old.current(LONG).get("k")));
    }

    @Test
    void aFieldThatIsWrittenDuringAnUpdateIsKept() {
        SharedMap<NewUser> fresh = member.map("race", NEW);
        SharedMap<OldUser> old = client.map("race", OLD);
        AtomicBoolean first = new AtomicBoolean();
        Runnable interfere = () -> {
            if (first.getAndSet(false)) {
                CompletableFuture.runAsync(() -> fresh.put("k", user(1, "later"))).join();
            }
        };
        each(
                () -> {
                    fresh.put("k", user(1, "earlier"));
                    catchUp(old);
                    first.set(true);
                },
                List.of(
                        () -> old.compute("k", (key, user) -> {
                            interfere.run();
                            return user.older();
                        }),
                        () -> client.atomically(() -> {
                            OldUser user = old.get("k");
                            interfere.run();
                            return old.put("k", user.older());
                        })),
                () -> assertEquals(user(2, "later"), fresh.current(LONG).get("k")));
    }

    @Test
    void fieldsCanBeDroppedDeliberately() {
        @Codec.Retired("email")
        record LaterUser(int age, NewPlan plan) {}

        SharedMap<NewUser> fresh = member.map("dropped", NEW);
        SharedMap<OldUser> old = client.map("dropped", OLD);
        SharedMap<NewUser> same = client.map("dropped", NEW);
        SharedMap<LaterUser> later = client.map("dropped", Codec.record(LaterUser.class));
        each(
                () -> {
                    fresh.put("k", user(1, "a@b"));
                    catchUp(old);
                },
                List.of(
                        () -> later.replaceAll((key, user) -> user),
                        () -> old.put("k", old.remove("k")),
                        () -> same.put("k", user(1, null))),
                () -> assertEquals(user(1, null), fresh.current(LONG).get("k")));
    }

    @Test
    void aCustomCodecCanKeepFieldsToo() {
        Codec<OldUser> asBytes = new Codec<>() {
            @Override
            public byte[] encode(OldUser value) {
                return OLD.encode(value);
            }

            @Override
            public OldUser decode(byte[] bytes) {
                return OLD.decode(bytes);
            }

            @Override
            public byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
                return OLD.keepUnknownFields(stored, encoded);
            }
        };
        SharedMap<NewUser> fresh = member.map("custom", Codec.of(NEW::decode, NEW::encode));
        fresh.put("k", user(1, "a@b"));
        SharedMap<OldUser> old = client.map("custom", asBytes.as(user -> user, user -> user));
        old.compute("k", (key, user) -> user.older());
        old.put("k", TWO);
        assertEquals(user(2, "a@b"), fresh.current(LONG).get("k"));
        old.put("k", ONE);
        assertEquals(user(1, null), fresh.current(LONG).get("k"));
    }

    /** They store a new constant, a changed type, foreign bytes, an unknown tag, or a zone that Clojure rejects. */
    private static List<Runnable> spoilers(String key) {
        String put = "(quorate.kv/put!! store " + key + " %s)";
        String putEncoded = """
                @(quorate.impl.data.change/send!
                  (quorate.impl.node/store-runtime store) :put []
                  [[:put (quorate.impl.codec.keys/encode quorate.impl.codec.kv-op/typed-space %s)
                    (.getBytes (str (char 1) "#quorate/zone-id " (pr-str "No/secret")))]]
                  30000)""";
        return Stream.of(
                        put.formatted("{:age 1, :plan :secret}"),
                        put.formatted("{:age \"secret\"}"),
                        put.formatted("(.getBytes \"secret\")"),
                        put.formatted("(tagged-literal 'other/user \"secret\")"),
                        putEncoded.formatted(key))
                .<Runnable>map(code -> () -> clojure(member, code))
                .toList();
    }

    private static void assertNamed(String key, String remedy, Runnable read) {
        String message = assertFails(Reason.UNDECODABLE, key, read::run).getMessage();
        assertTrue(message.contains(remedy) && !message.contains("secret"), message);
    }

    private static void removeBad(Iterator<Map.Entry<String, OldUser>> entries) {
        while (entries.hasNext()) {
            if (entries.next().getKey().equals("bad")) {
                entries.remove();
            }
        }
    }

    // put and remove threw, because they return the previous value.
    @Test
    void anUndecodableEntryCanBeOverwrittenOrRemoved() {
        SharedMap<OldUser> old = client.map("spoilt", OLD);
        old.put("good", ONE);
        for (Runnable spoil : spoilers("[\"spoilt\" \"bad\"]")) {
            Runnable prepare = () -> {
                spoil.run();
                catchUp(old);
            };
            prepare.run();
            assertNamed("\"bad\"", "To discard the value", () -> old.get("bad"));
            assertNamed("\"bad\"", "To discard the value", () -> old.putIfAbsent("bad", ONE));
            assertNamed("\"bad\"", "To discard the value", () -> old.compute("bad", (key, user) -> ONE));
            assertEquals(ONE, old.compute("good", (key, user) -> user));
            each(
                    prepare,
                    List.of(
                            () -> assertNull(old.put("bad", TWO)),
                            () -> assertNull(old.putAsync("bad", TWO).join()),
                            () -> assertNull(old.replace("bad", TWO)),
                            () -> old.putAll(Map.of("bad", TWO)),
                            () -> old.entrySet().stream()
                                    .filter(entry -> entry.getKey().equals("bad"))
                                    .forEach(entry -> assertNull(entry.setValue(TWO)))),
                    () -> assertEquals(Map.of("good", ONE, "bad", TWO), old));
            each(
                    prepare,
                    List.of(
                            () -> assertNull(old.remove("bad")),
                            () -> assertNull(old.removeAsync("bad").join()),
                            () -> assertTrue(old.keySet().retainAll(Set.of("good"))),
                            () -> assertTrue(old.entrySet().removeIf(entry -> entry.getKey().equals("bad"))),
                            () -> removeBad(old.entrySet().iterator())),
                    () -> assertEquals(Map.of("good", ONE), old));
            for (Runnable clear : List.<Runnable>of(old::clear, old.values()::clear, old.entrySet()::clear)) {
                prepare.run();
                clear.run();
                assertEquals(Map.of(), old);
            }
            old.put("good", ONE);
        }
    }

    // They all threw.
    @Test
    void anUndecodableEntryCanBePrintedAndDiffersFromEveryValue() {
        SharedMap<OldUser> old = client.map("printed", OLD);
        for (Runnable spoil : spoilers("[\"printed\" \"bad\"]")) {
            old.put("good", ONE);
            spoil.run();
            for (Map<String, OldUser> map : List.of(old.current(LONG), old)) {
                for (Object shown : List.of(map, map.entrySet(), map.values())) {
                    String text = shown.toString();
                    assertTrue(text.contains("<undecodable>") && text.contains(ONE.toString()), text);
                }
                assertTrue(map.containsValue(ONE) && map.values().contains(ONE));
                assertFalse(map.containsValue(TWO) || map.values().contains(TWO) || map.containsValue(null));
                assertFalse(map.entrySet().contains(Map.entry("bad", ONE)));
                assertFalse(map.equals(Map.of("good", ONE, "bad", ONE)));
                assertTrue(map.equals(map));
                assertEquals(map.hashCode(), new HashSet<>(map.entrySet()).hashCode());
            }
            assertFalse(old.values().remove(TWO) || old.entrySet().remove(Map.entry("bad", ONE)));
            assertTrue(old.values().removeAll(Set.of(ONE)));
            assertNamed("\"bad\"", "To discard the value", () -> old.entrySet().retainAll(Set.of()));
            assertEquals("{bad=<undecodable>}", old.toString());
        }
    }

    @Test
    void overwritingAnUnknownConstantKeepsTheUnknownFieldsOfTheSameId() {
        record Old(long id, OldPlan plan) {}
        record New(long id, NewPlan plan, String email) {}

        SharedMap<New> fresh = member.map("constant", Codec.record(New.class));
        fresh.put("k", new New(1, NewPlan.SECRET, "a@b"));
        client.map("constant", Codec.record(Old.class)).put("k", new Old(1, OldPlan.FREE));
        assertEquals(new New(1, NewPlan.FREE, "a@b"), fresh.current(LONG).get("k"));
    }

    // After next() had thrown, remove() removed the previous entry.
    @Test
    void anIteratorRemovesTheValueThatItCouldNotDecode() {
        member.map("iterated", Codec.text()).putAll(Map.of("a", "1", "b", "x", "c", "3", "d", "x", "e", "5"));
        SharedMap<Long> numbers = member.map("iterated", Codec.number());
        for (Iterator<Long> values = numbers.values().iterator(); values.hasNext(); ) {
            try {
                values.next();
            } catch (NumberFormatException undecodable) {
                assertFalse(undecodable.getMessage().contains("\"x\""), undecodable.getMessage());
                values.remove();
            }
        }
        assertEquals(Map.of("a", 1L, "c", 3L, "e", 5L), numbers);
    }

    @Test
    void aFailureIsNotSkippedAndDoesNotQuoteTheValue() {
        member.map("quoted", Codec.text()).put("k", "a secret");
        assertNamed("\"k\"", "URISyntaxException", () -> member.map(
                        "quoted", Codec.text().asChecked(URI::new, URI::toString))
                .get("k"));
        SharedMap<String> strict = member.map(
                "quoted",
                Codec.text()
                        .as(
                                text -> {
                                    throw new IllegalStateException();
                                },
                                text -> text));
        assertThrows(IllegalStateException.class, () -> strict.forEach((key, value) -> {}));
    }

    // set failed if Clojure could not read the value, and listeners never heard of the repair.
    @Test
    void anUndecodableValueCanBeSetOrDeleted() throws Exception {
        SharedValue<OldUser> old = client.value("broken", OLD, null);
        for (Runnable spoil : spoilers("\"broken\"")) {
            Runnable prepare = () -> {
                spoil.run();
                assertNamed("\"broken\"", "To discard the value", () -> old.current(LONG));
            };
            each(prepare, List.of(() -> old.set(ONE).join()), () -> assertEquals(ONE, old.get()));

            prepare.run();
            BlockingQueue<List<OldUser>> heard = new LinkedBlockingQueue<>();
            Watch watch = old.watch((before, after) -> heard.add(Arrays.asList(before, after)));
            CompletableFuture<OldUser> refused = old.update(OldUser::older);
            old.set(TWO).get();
            assertEquals(Reason.UNDECODABLE, reasonOf(refused));
            assertEquals(Arrays.asList(null, TWO), heard.take());
            watch.close();

            prepare.run();
            old.delete().get();
            assertNull(old.get());

            SharedCounter counter = client.counter("broken");
            prepare.run();
            counter.set(7).get();
            assertEquals(7, counter.get());
        }
    }
}
