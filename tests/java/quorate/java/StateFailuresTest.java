package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertInstanceOf;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.failureOf;

import java.io.IOException;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.UnaryOperator;
import java.util.regex.Pattern;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Apply;
import quorate.java.ReplicatedState.Builder;
import quorate.java.ReplicatedState.Step;

/** The failures of a state machine are explained in Java's terms, and carry the exception of the user's code. */
class StateFailuresTest {
    private static final Pattern CLOJURE = Pattern.compile("atom|metadata|:writers|:readers|:time-ms|:form|\\$Held");

    private record Seats(Map<Long, Long> taken) {}

    private record Receipt(long seat) {}

    private static void assertSays(String words, Throwable failure) {
        assertTrue(failure.getMessage().contains(words), failure.getMessage());
        assertFalse(CLOJURE.matcher(failure.getMessage()).find(), failure.getMessage());
    }

    /** Returns the cause of the failed check. */
    private static <S> Throwable assertFound(String words, S state, Codec<S> codec, UnaryOperator<S> change) {
        var builder = Quorate.state(state, (S old, Long n) -> new Step<>(change.apply(old), n))
                .codecs(Codec.number(), codec);
        var failure = assertThrows(IllegalStateException.class, () -> builder.check(List.of(1L, 2L)));
        assertSays(words, failure);
        return failure.getCause();
    }

    @Test
    void checkFindsAClockAndAMutation() {
        assertNull(assertFound("time() and seed()", 0L, Codec.number(), _ -> System.nanoTime()));
        Codec<Seats> codec = Codec.record(Seats.class);
        assertInstanceOf(
                UnsupportedOperationException.class,
                assertFound("It threw java.lang.UnsupportedOperation", new Seats(new HashMap<>()), codec, seats -> {
                    seats.taken.put(1L, 1L);
                    return seats;
                }));
        assertNull(assertFound("changes its state in place", new Seats(new LinkedHashMap<>()), codec, seats -> {
            seats.taken.merge(1L, 1L, Long::sum);
            return seats;
        }));
    }

    @Test
    void checkFindsAClassThatASnapshotLoses() {
        assertInstanceOf(
                ClassCastException.class,
                assertFound(
                        "in the record's constructor. It threw java.lang.ClassCastException",
                        new Seats(new HashMap<>()),
                        Codec.record(Seats.class),
                        seats -> new Seats(new HashMap<>((HashMap<Long, Long>) seats.taken))));
    }

    @Test
    void checkFindsAStateThatItsCodecRejects() {
        Codec<Long> unwritable = Codec.number().as(n -> n, _ -> {
            throw new ArithmeticException("too many");
        });
        assertInstanceOf(ArithmeticException.class, assertFound("cannot encode the state", 0L, unwritable, n -> n));
        Codec<Long> unreadable = Codec.number().as(n -> n / (n - n), n -> n);
        assertInstanceOf(ArithmeticException.class, assertFound("cannot decode the state", 0L, unreadable, n -> n));
        assertFound("Receipt at [0]; convert it", List.of(new Receipt(1)), Codec.edn(), same -> same);
    }

    private static final Apply<Long, Long, Receipt> BOOK = (count, seat) -> {
        if (seat < 0) {
            throw new IllegalArgumentException("No such seat.", new IOException());
        }
        return new Step<>(count + 1, new Receipt(seat));
    };

    private static Builder<Long, Long, Receipt> server(String name) {
        return Quorate.state(name, 0L, BOOK)
                .codecs(Codec.number(), Codec.number())
                .set("default-command-timeout", Fixtures.LONG.toMillis());
    }

    @Test
    void aClientLearnsTheClassOfAnExceptionAndThatResultsNeedACodec() {
        try (TestCluster<ReplicatedState<Long, Long, Receipt>> cluster =
                        TestCluster.start(1, StateFailuresTest::server);
                var client = cluster.connect().openState(Codec.number(), Codec.record(Receipt.class))) {
            for (QuorateException failure :
                    List.of(failureOf(client.submit(-1L)), failureOf(cluster.node("a").submit(-1L)))) {
                assertEquals(Reason.STATE_MACHINE, failure.reason());
                assertEquals(Optional.of("java.lang.IllegalArgumentException"), failure.causeClassName());
                assertEquals("java.lang.IllegalArgumentException: No such seat.", failure.getCause().toString());
                assertEquals("java.io.IOException", failure.getCause().getCause().toString());
            }
            QuorateException failure = failureOf(client.submit(1L));
            assertEquals(Reason.NO_RESULT, failure.reason());
            assertSays("pass a codec for it to results(..)", failure);
            assertEquals(Optional.empty(), failure.causeClassName());
        }
    }

    @Test
    void aCodecThatRejectsAResultIsBlamedAndTheCommandCounts() {
        Codec<Receipt> receipts = Codec.number().as(Receipt::new, receipt -> 1 / receipt.seat);
        try (TestCluster<ReplicatedState<Long, Long, Receipt>> cluster =
                        TestCluster.start(1, name -> server(name).results(receipts));
                var client = cluster.connect().openState(Codec.number(), receipts)) {
            for (QuorateException failure :
                    List.of(failureOf(client.submit(0L)), failureOf(cluster.node("a").submit(0L)))) {
                assertEquals(Reason.NO_RESULT, failure.reason());
                assertSays("Fix the codec passed to results(..)", failure);
                assertEquals(Optional.of("java.lang.ArithmeticException"), failure.causeClassName());
            }
            assertEquals(2, cluster.node("a").current());
        }
    }
}
