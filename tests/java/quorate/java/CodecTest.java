package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertSame;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.text;

import java.io.IOException;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.net.URISyntaxException;
import java.time.Instant;
import java.time.LocalDate;
import java.util.Arrays;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Random;
import java.util.Set;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Codecs for records and EDN, and with checked exceptions. */
class CodecTest {
    enum State {
        NEW,
        ON_HOLD
    }

    record Line(String productId, int count, State state) {
        Line {
            if (count < 0) {
                throw new IllegalArgumentException("negative");
            }
        }
    }

    record Tree(
            long id,
            float weight,
            char mark,
            BigDecimal price,
            BigInteger serial,
            UUID uuid,
            Instant at,
            Optional<LocalDate> due,
            Set<Short> sizes,
            Map<State, Line> lines,
            List<Tree> children) {}

    private static final Codec<Line> LINES = Codec.record(Line.class);

    @Test
    void checkedExceptionsBecomeTheCause() {
        IOException full = new IOException("full");
        Codec<URI> codec = Codec.of(stored -> new URI(text(stored)), uri -> {
            throw full;
        });
        assertEquals(URI.create("urn:a"), codec.decode(bytes("urn:a")));
        assertEquals(
                URISyntaxException.class,
                assertFails(Reason.UNDECODABLE, "decode", () -> codec.decode(bytes("a b")))
                        .getCause()
                        .getClass());
        assertSame(
                full,
                assertFails(Reason.INVALID, "encode", () -> codec.encode(URI.create("urn:a")))
                        .getCause());

        Codec<Long> other = Codec.text().asChecked(Long::valueOf, n -> {
            throw new InterruptedException();
        });
        assertThrows(NumberFormatException.class, () -> other.decode(bytes("x")));
        assertFails(Reason.INTERRUPTED, "interrupted", () -> other.encode(1L));
        assertTrue(Thread.interrupted());
    }

    @Test
    void aRecordIsAMapWithKeywords() {
        assertEquals(
                "{:product-id \"a\" :count 2 :state :on-hold}",
                text(LINES.encode(new Line("a", 2, State.ON_HOLD))).replace(",", ""));
        assertEquals(new Line(null, 2, null), LINES.decode(bytes("{:count 2N, :added-later true}")));
    }

    private static Tree tree(Random random, int depth) {
        String name = new String(
                random.ints(5, 0, random.nextBoolean() ? 128 : 0xD000).toArray(), 0, 5);
        return new Tree(
                random.nextLong(),
                random.nextFloat(),
                name.charAt(0),
                BigDecimal.valueOf(random.nextLong(), random.nextInt(9)),
                new BigInteger(random.nextInt(100), random),
                new UUID(random.nextLong(), random.nextLong()),
                Instant.ofEpochSecond(random.nextInt(), random.nextInt()),
                Optional.of(LocalDate.ofEpochDay(random.nextInt(99_999))).filter(day -> random.nextBoolean()),
                Set.of((short) random.nextInt()),
                Map.of(State.NEW, new Line(name, random.nextInt(Integer.MAX_VALUE), null)),
                depth == 0 ? List.of() : List.of(tree(random, depth - 1), tree(random, 0)));
    }

    @Test
    void randomRecordsSurviveARoundTripAndDamageIsReported() {
        Codec<Tree> codec = Codec.record(Tree.class);
        for (int seed = 0; seed < 300; seed++) {
            Random random = new Random(seed);
            Tree tree = tree(random, seed % 3);
            byte[] encoded = codec.encode(tree);
            assertEquals(tree, codec.decode(encoded), "seed " + seed);
            byte[] truncated = Arrays.copyOf(encoded, random.nextInt(encoded.length));
            assertThrows(QuorateException.class, () -> codec.decode(truncated), "seed " + seed);
        }
    }

    @Test
    void aMismatchNamesTheComponent() {
        Map.of(
                        "{}",
                        "Line.count",
                        "{:count 1.5}",
                        "Line.count",
                        "{:count 4294967296}",
                        "Line.count",
                        "{:count 1, :product-id 7}",
                        "Line.productId",
                        "{:count 1, :state :gone}",
                        "Line.state",
                        "{:count -1}",
                        "negative",
                        "[]",
                        "Line")
                .forEach((edn, words) -> assertFails(Reason.UNDECODABLE, words, () -> LINES.decode(bytes(edn))));
    }

    @Test
    void unsupportedRecordsAreRejectedUpFront() {
        record Task(List<Runnable> steps) {}
        record Twins(int userId, int userID) {}
        assertFails(Reason.INVALID, "Task.steps", () -> Codec.record(Task.class));
        assertFails(Reason.INVALID, ":user-id", () -> Codec.record(Twins.class));
    }

    @Test
    void malformedEdnIsInvalid() {
        for (String edn : List.of("", "[1", "1 2", "#=(+ 1 2)", "#uuid 1", "[".repeat(100_000))) {
            assertFails(Reason.INVALID, "EDN", () -> Edn.read(edn));
        }
        assertFails(Reason.INVALID, "java.lang.Object", () -> Edn.write(List.of(new Object())));
        assertFails(Reason.INVALID, "colon", () -> Edn.keyword(":a"));
    }

    @Test
    void checkFindsAStateThatDependsOnTheOrderOfASet() {
        record Waiting(Set<Long> ids) {}
        var builder = Quorate.state(new Waiting(Set.of()), (Waiting waiting, Long id) -> {
                    Set<Long> ids = new LinkedHashSet<>(waiting.ids());
                    ids.add(id);
                    return new Step<>(new Waiting(Set.copyOf(ids)), waiting.ids().toString());
                })
                .codecs(Codec.number(), Codec.record(Waiting.class));
        String message = assertThrows(IllegalStateException.class, () -> builder.check(List.of(5L, 4L, 3L, 2L, 1L)))
                .getMessage();
        assertTrue(message.contains("snapshot"), message);
    }
}
