package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNotEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import clojure.java.api.Clojure;
import clojure.lang.IFn;
import java.nio.file.Path;
import java.util.ArrayDeque;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.SequencedCollection;
import java.util.SequencedMap;
import java.util.SequencedSet;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.UUID;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.function.Function;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.ReplicatedState.Builder;
import quorate.java.ReplicatedState.Step;

/** What a snapshot gives back of a state that is stored with {@link Codec#record}. */
class RecordStateTest {
    private static final List<String> NAMES = List.of("z", "m", "b", "y", "c", "x", "d", "w", "e", "v", "f");

    @TempDir
    Path directory;

    private record Key(String name) implements Comparable<Key> {
        @Override
        public int compareTo(Key other) {
            return name.compareTo(other.name);
        }
    }

    private enum Day {
        SATURDAY,
        MONDAY,
        FRIDAY
    }

    private record Shelves(List<Map<Key, Long>> maps, List<Set<Key>> sets, Map<Day, Long> hours, Set<Day> closed) {}

    private record Index(Set<String> names) {}

    private record SortedIndex(Set<String> names) {
        SortedIndex {
            names = ignoringCase(names);
        }
    }

    private record Owned(long total, String owner) {}

    private record Moving(long total, String owner, String holder) {}

    private record Moved(long total, String holder) {}

    @Codec.Retired("owner")
    private record Total(long total) {}

    private record Owners(List<Owned> all) {}

    private record Holders(List<Moved> all) {}

    private record Totals(List<Total> all) {}

    private sealed interface Seat {}

    private record Held(String by) implements Seat {}

    private record Sold(String by) implements Seat {}

    private record Free() implements Seat {}

    private enum Closed implements Seat {
        BROKEN
    }

    private record Hall(List<Seat> row, Map<Seat, Seat> swaps, Set<Seat> seen) {}

    private record Lines(
            List<SequencedMap<Key, Long>> maps, List<SequencedSet<Key>> sets, SequencedCollection<String> turns) {}

    private static Set<String> ignoringCase(Collection<String> names) {
        Set<String> sorted = new TreeSet<>(String.CASE_INSENSITIVE_ORDER);
        sorted.addAll(names);
        return sorted;
    }

    private static <M extends Map<Key, Long>> M filled(M map) {
        NAMES.forEach(name -> map.put(new Key(name), 1L));
        return map;
    }

    private static <S extends Set<Key>> S filled(S set) {
        NAMES.forEach(name -> set.add(new Key(name)));
        return set;
    }

    private static Shelves shelves() {
        return new Shelves(
                List.of(
                        filled(new LinkedHashMap<>()),
                        filled(new TreeMap<>()),
                        filled(new TreeMap<>(Comparator.reverseOrder())),
                        new TreeMap<>(Comparator.reverseOrder()),
                        Collections.unmodifiableMap(filled(new LinkedHashMap<>())),
                        filled(new HashMap<>())),
                List.of(
                        filled(new LinkedHashSet<>()),
                        filled(new TreeSet<>()),
                        filled(new TreeSet<>(Comparator.reverseOrder())),
                        new TreeSet<>(Comparator.reverseOrder()),
                        Collections.unmodifiableSet(filled(new LinkedHashSet<>())),
                        filled(new HashSet<>())),
                new EnumMap<>(Day.class),
                EnumSet.allOf(Day.class));
    }

    /** A state machine that keeps {@code state}, and answers every command with {@code query}. */
    private <S> Builder<S, Long, String> keeping(S state, Codec<S> codec, Function<S, String> query) {
        return Quorate.state(state, (S same, Long n) -> new Step<>(same, query.apply(same)))
                .codecs(Codec.number(), codec)
                .directory(directory)
                .set("default-command-timeout", Fixtures.LONG.toMillis())
                .set("log-bytes", 1 << 20)
                .set("log-level", "error");
    }

    @SuppressWarnings("unchecked")
    private <S extends Record> Builder<S, Long, String> keeping(S state) {
        return keeping(state, Codec.record((Class<S>) state.getClass()), Object::toString);
    }

    /** Starts the server, submits a command, and closes it, which takes a snapshot. */
    private static <S> S run(Builder<S, Long, String> builder) throws Exception {
        try (var server = builder.open()) {
            server.submit(1L).get();
            return server.local();
        }
    }

    private static List<Object> kinds(Shelves shelves) {
        return List.of(
                shelves.maps.subList(0, 5).stream().map(Object::getClass).toList(),
                shelves.sets.subList(0, 5).stream().map(Object::getClass).toList(),
                ((SortedMap<Key, Long>) shelves.maps.get(3)).comparator(),
                ((SortedSet<Key>) shelves.sets.get(3)).comparator(),
                shelves.hours.getClass(),
                shelves.closed.getClass());
    }

    @Test
    void mapsAndSetsKeepTheirOrderAndKind() throws Exception {
        Shelves before = run(keeping(shelves()).machineVersion(1));
        for (int restart = 0; restart < 2; restart++) {
            Shelves after = run(keeping(new Shelves(null, null, null, null)).machineVersion(1));
            assertEquals(before.toString(), after.toString());
            assertEquals(kinds(before), kinds(after));
        }
    }

    @Test
    void aDerivedCodecKeepsTheOrder() {
        Codec<Set<String>> codec = Codec.record(Index.class).as(Index::names, Index::new);
        keeping(new LinkedHashSet<>(NAMES), codec, Object::toString).check(List.of(1L, 2L));
    }

    private static Object config(Builder<?, ?, ?> builder) throws Exception {
        var config = Builder.class.getDeclaredMethod("config");
        config.setAccessible(true);
        return config.invoke(builder);
    }

    /** The digest of the builder's initial state, which a snapshot must not change. */
    private static Object digest(Builder<?, ?, ?> builder) throws Exception {
        IFn digests = (IFn) Clojure.var("clojure.core", "load-string").invoke("""
                (require 'quorate.impl.machine.digests)
                (fn [{:keys [initial-state] :as config}]
                  (mapv #(:hash (quorate.impl.machine.digests/digest config 1 %))
                        [initial-state (quorate.impl.codec/through-snapshot (quorate.impl.codec/machine-types config)
                                                                            initial-state Long/MAX_VALUE)]))""");
        List<?> found = (List<?>) digests.invoke(config(builder.machineVersion(1)));
        assertEquals(found.get(0), found.get(1));
        return found.get(0);
    }

    // It came back as an entry does: with Longs, and with hash maps and sets.
    @Test
    void anEdnStateKeepsItsTypesAndOrder() throws Exception {
        Map<String, Integer> line = new LinkedHashMap<>();
        NAMES.forEach(name -> line.put(name, 1));
        List<Object> state = List.of(line, new TreeSet<>(NAMES), new ArrayDeque<>(NAMES));
        run(keeping(state, Codec.edn(), Object::toString));
        List<?> after = (List<?>) run(keeping(List.of(), Codec.edn(), Object::toString));
        assertEquals(state.toString(), after.toString());
        assertEquals(line, after.getFirst());
        digest(keeping(state, Codec.edn(), Object::toString));

        Codec<Set<?>> derived = Codec.edn().as(names -> (Set<?>) names, names -> names);
        keeping(new LinkedHashSet<>(NAMES), derived, Object::toString).check(List.of(1L, 2L));
    }

    @Test
    void anEdnCodecThatExpectsTheTypesOfAnEntryGetsThem() {
        Codec<Integer> codec = Codec.edn().as(data -> ((Long) data).intValue(), count -> count);
        keeping(7, codec, Object::toString).check(List.of(1L));
    }

    @Test
    void casesSurviveASnapshotAndDifferInTheirDigests() throws Exception {
        List<Seat> seats = List.of(
                new Held("Ann"), new Sold("Ann"), new Held(null), new Sold(null), new Free(), Closed.BROKEN);
        Set<Object> digests = new HashSet<>();
        for (Seat seat : seats) {
            digests.add(digest(keeping(seat, Codec.record(Seat.class), Object::toString)));
            digests.add(digest(keeping(new Hall(List.of(seat), Map.of(), Set.of()))));
        }
        assertEquals(2 * seats.size(), digests.size());

        Map<Seat, Seat> swaps = Map.of(new Held("Ann"), new Free(), new Sold("Ann"), new Free());
        Hall hall = new Hall(seats, swaps, Set.copyOf(seats));
        run(keeping(hall).machineVersion(1));
        assertEquals(hall, run(keeping(new Hall(null, null, null)).machineVersion(1)));
    }

    @Test
    void sequencedComponentsKeepTheirOrderWhichDigestsCompare() throws Exception {
        SequencedMap<Key, Long> map = filled(new LinkedHashMap<Key, Long>());
        SequencedSet<Key> set = filled(new LinkedHashSet<Key>());
        Lines lines = new Lines(
                List.of(map, map.reversed(), Collections.unmodifiableSequencedMap(map), new TreeMap<>(map).reversed()),
                List.of(set, set.reversed(), Collections.unmodifiableSequencedSet(set), new TreeSet<>(set).reversed()),
                new ArrayDeque<>(NAMES));
        run(keeping(lines).machineVersion(1));
        Lines after = run(keeping(new Lines(null, null, null)).machineVersion(1));
        assertEquals(lines.toString(), after.toString());
        assertEquals(
                List.of("z", "f", "z", "z", "z", "f", "z", "z"),
                Stream.concat(after.maps.stream().map(SequencedMap::sequencedKeySet), after.sets.stream())
                        .map(keys -> keys.getFirst().name)
                        .toList());
        assertNotEquals(
                digest(keeping(new Lines(List.of(map), null, null))),
                digest(keeping(new Lines(List.of(map.reversed()), null, null))));
        assertEquals(digest(keeping(lines)), digest(keeping(after)));
    }

    @Test
    void commandsDigestsAndEarlierSnapshotsKeepThePlainForm() throws Exception {
        Shelves state = shelves();
        Codec<Shelves> codec = Codec.record(Shelves.class);
        String plain = Fixtures.text(codec.encode(state));
        assertFalse(plain.contains("quorate"), plain);
        IFn forms = (IFn) Clojure.var("clojure.core", "load-string").invoke("""
                (fn [config]
                  (let [types (assoc (quorate.impl.codec/machine-types config) :keep-types? false)
                        out   (java.io.ByteArrayOutputStream.)]
                    (quorate.impl.codec.snapshots/write! types (:initial-state config) out)
                    [(str out) ((:quorate/state-data config) (:initial-state config))]))""");
        List<?> found = (List<?>) forms.invoke(config(keeping(state).machineVersion(1)));
        assertEquals("\1#quorate.java/state " + plain, found.get(0));
        assertEquals(plain, Edn.write(found.get(1)));
    }

    @Test
    void aComparatorThatWouldBeLostIsRefusedWithAMachineVersion() {
        var lost = keeping(new Index(ignoringCase(NAMES))).machineVersion(1);
        String message = assertThrows(IllegalStateException.class, () -> lost.check(List.of(1L)))
                .getMessage();
        assertTrue(message.contains("Index.names is sorted by a comparator"), message);
        keeping(new SortedIndex(Set.of("a")), Codec.record(SortedIndex.class), index -> "" + index.names.contains("A"))
                .machineVersion(1)
                .check(List.of(1L, 2L));
    }

    private static void assertNotLoaded(Builder<?, Long, String> builder) {
        List<Throwable> errors = new CopyOnWriteArrayList<>();
        try (var server = builder.onError(errors::add).open()) {
            assertEquals(
                    QuorateException.Reason.UNAVAILABLE,
                    assertThrows(QuorateException.class, server::local).reason());
            Fixtures.until(() -> !errors.isEmpty() && server.status().problem() != null);
            for (String message : List.of(errors.get(0).getMessage(), server.status().problem())) {
                assertTrue(message.contains("a value for :owner, but Moved has no such component"), message);
                assertTrue(message.contains("until a migration has set it to null"), message);
                assertFalse(message.contains("Ann") || message.contains(":readers"), message);
            }
        }
    }

    @Test
    void aComponentIsRenamedOnlyAfterAMigrationHasEmptiedIt() throws Exception {
        run(keeping(new Owned(7, "Ann")).machineVersion(1));
        assertNotLoaded(keeping(new Moved(0, null)).machineVersion(2));
        assertEquals(new Owned(7, "Ann"), run(keeping(new Owned(0, null)).machineVersion(1)));
        try (var server = keeping(new Moving(0, null, null))
                .machineVersion(2)
                .migrate((old, to) -> new Moving(old.total, null, old.owner))
                .open()) {
            server.awaitMachineVersion(2, Fixtures.LONG);
        }
        assertEquals(new Moved(7, "Ann"), run(keeping(new Moved(0, null)).machineVersion(2)));
    }

    @Test
    void aNestedComponentIsDroppedOnlyIfItIsRetired() throws Exception {
        run(keeping(new Owners(List.of(new Owned(7, "Ann")))).machineVersion(1));
        assertNotLoaded(keeping(new Holders(List.of())).machineVersion(1));
        assertEquals(new Totals(List.of(new Total(7))), run(keeping(new Totals(List.of())).machineVersion(1)));
    }

    @Test
    void aMigrationThatReturnsNullOrIsNotDeterministicFailsItsDryRun() throws Exception {
        run(keeping(new Owned(7, "Ann")).machineVersion(1));
        Map<String, ReplicatedState.Migration<Owned>> migrations = Map.of(
                "returned null", (old, to) -> null,
                "different results", (old, to) -> new Owned(7, UUID.randomUUID().toString()));
        migrations.forEach((cause, migration) -> {
            List<Throwable> errors = new CopyOnWriteArrayList<>();
            try (var server = keeping(new Owned(0, null))
                    .machineVersion(2)
                    .migrate(migration)
                    .onError(errors::add)
                    .open()) {
                Fixtures.until(() -> !errors.isEmpty() || server.machineVersion() == 2);
                assertEquals(new Owned(7, "Ann"), server.local());
                assertTrue(errors.get(0).getMessage().contains(cause), errors.toString());
            }
        });
    }
}
