package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.text;

import java.util.ArrayDeque;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.SequencedCollection;
import java.util.SequencedMap;
import java.util.SequencedSet;
import java.util.Set;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;

/** {@link Codec#record} keeps the order of sequenced components. {@link RecordStateTest} has their snapshots. */
class SequencedComponentsTest {
    record Guest(Long id, int n) {}

    record Line(SequencedMap<String, Guest> byName, SequencedSet<Guest> set, SequencedCollection<Integer> turns) {}

    private static final Codec<Line> LINES = Codec.record(Line.class);

    @Test
    void theyComeBackInTheirOrder() {
        var line = new Line(new LinkedHashMap<>(), new LinkedHashSet<>(), new ArrayDeque<>());
        IntStream.range(0, 40).forEach(n -> {
            line.byName.putFirst("guest-" + n, n == 7 ? null : new Guest(null, n));
            line.set.addFirst(new Guest(null, n));
            line.turns.addFirst(n);
        });
        assertEquals(line.toString(), LINES.decode(LINES.encode(line)).toString());
    }

    @Test
    void theyAreStoredAsVectors() {
        String stored = "{:by-name [[\"b\" {:n 1}] [\"a\" {:n 2}]], :set [{:n 2} {:n 1}], :turns [1 1]}";
        assertEquals(stored, text(LINES.encode(LINES.decode(bytes(stored)))));
        for (String other : List.of("1", "[1]", "[[\"a\"]]")) {
            assertFails(Reason.UNDECODABLE, "Line.byName", () -> LINES.decode(bytes("{:by-name " + other + "}")));
        }
    }

    @Test
    void theyReadWhatAMapOrSetHasStored() {
        Line line = LINES.decode(bytes("{:by-name {\"a\" {:n 1}}, :set #{{:n 1}}}"));
        assertEquals(Map.of("a", new Guest(null, 1)), line.byName);
        assertEquals(Set.of(new Guest(null, 1)), line.set);
    }

    @Test
    void unknownFieldsFollowTheirRecordsIntoTheNewOrder() {
        byte[] stored = bytes("""
                {:by-name [["a" {:n 1 :x 1}] ["b" {:n 2 :x 2}]], :set [{:id 1 :n 1 :x 1} {:n 2 :x 2}]}""");
        byte[] written = bytes("""
                {:by-name [["c" {:n 1}] ["b" {:n 3}] ["a" {:n 1}]], :set [{:n 2} {:id 1 :n 5}]}""");
        Object expected = Edn.read("""
                {:by-name [["c" {:n 1}] ["b" {:n 3 :x 2}] ["a" {:n 1 :x 1}]], :set [{:n 2 :x 2} {:id 1 :n 5 :x 1}]}""");
        assertEquals(expected, Edn.read(text(LINES.keepUnknownFields(stored, written))));
    }
}
