package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.text;

import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** {@link Codec#record} with sealed interfaces. {@link RecordStateTest} has their snapshots and digests. */
class SealedTypesTest {
    sealed interface Command {}

    sealed interface Booking extends Command {}

    sealed interface Timed extends Command {}

    record HoldSeat(int seat) implements Booking, Timed {}

    record Release(int seat) implements Booking {}

    record Tick() implements Timed {}

    record Refund(String id, String type) implements Command {}

    record Cancel(String id, String type) implements Command {}

    record Batch(List<Command> commands) implements Command {}

    enum Door implements Command {
        OPEN {},
        SHUT
    }

    enum Till implements Command {
        OPEN
    }

    record Desk(Command last, Optional<Booking> next, Set<Command> seen, Map<Command, Timed> replies) {}

    private static final Codec<Command> COMMANDS = Codec.record(Command.class);

    private static final Map<Command, String> STORED = Map.of(
            new HoldSeat(1), "{:hold-seat {:seat 1}}",
            new Release(1), "{:release {:seat 1}}",
            new Tick(), "{:tick {}}",
            new Refund(null, "card"), "{:refund {:type \"card\"}}",
            new Batch(List.of(new Tick(), Door.SHUT)), "{:batch {:commands [{:tick {}} {:door :shut}]}}",
            Door.OPEN, "{:door :open}",
            Till.OPEN, "{:till :open}");

    @Test
    void aCaseIsTaggedWithItsSimpleName() {
        STORED.forEach((command, stored) -> {
            assertEquals(stored, text(COMMANDS.encode(command)));
            assertEquals(command, COMMANDS.decode(bytes(stored)));
        });
        assertEquals(new Release(1), Codec.record(Booking.class).decode(COMMANDS.encode(new Release(1))));
    }

    @Test
    void casesAreComponentsElementsAndKeys() {
        Codec<Desk> codec = Codec.record(Desk.class);
        for (Desk desk : List.of(
                new Desk(Door.OPEN, Optional.of(new Release(2)), STORED.keySet(), Map.of(new Tick(), new HoldSeat(3))),
                new Desk(null, Optional.empty(), Set.of(), Map.of()))) {
            assertEquals(desk, codec.decode(codec.encode(desk)));
        }
    }

    @Test
    void aRecordWithOneComponentForEachCaseIsStoredAlike() {
        record Wrapper(HoldSeat holdSeat, Release release) {}
        assertEquals(
                new Release(1), COMMANDS.decode(Codec.record(Wrapper.class).encode(new Wrapper(null, new Release(1)))));
        assertEquals(new Tick(), COMMANDS.decode(bytes("{:release nil, :tick {}}")));
    }

    @Test
    void anUnknownCaseOrAnotherShapeIsUndecodable() {
        Map.of(
                        "{:upgrade {:seat 1}}", "Command has no case :upgrade",
                        "{:door :ajar}", "Door is none of",
                        "{:release {}}", "Release.seat",
                        "{:release 1}", "Release expects Map",
                        "{}", "exactly one of the keys",
                        "{:tick {}, :door :open}", "exactly one of the keys",
                        "{\"secret\" {}}", "exactly one of the keys",
                        ":tick", "exactly one of the keys")
                .forEach((edn, words) -> assertFalse(
                        assertFails(Reason.UNDECODABLE, words, () -> COMMANDS.decode(bytes(edn)))
                                .getMessage()
                                .contains("secret")));
    }

    sealed interface Twins {
        sealed interface Order extends Twins {
            record Drop() implements Order {}
        }

        sealed interface Payment extends Twins {
            record Drop() implements Payment {}
        }
    }

    sealed interface Leaky {
        non-sealed interface Plugin extends Leaky {}
    }

    @Codec.Retired("old")
    sealed interface Marked {
        record Only() implements Marked {}
    }

    @Test
    void typesThatCannotBeStoredAreRejectedUpFront() {
        assertFails(Reason.INVALID, "Payment$Drop would both be stored as the case", () -> Codec.record(Twins.class));
        assertFails(Reason.INVALID, "Plugin in Leaky. Make it a record", () -> Codec.record(Leaky.class));
        assertFails(Reason.INVALID, "Move it to the record", () -> Codec.record(Marked.class));
        for (Class<?> type : List.of(String.class, Runnable.class, Door.class, long.class)) {
            assertFails(Reason.INVALID, "takes a record or a sealed interface", () -> Codec.record(type));
        }
    }

    private static void assertKept(String stored, Command written, String expected) {
        byte[] kept = COMMANDS.keepUnknownFields(bytes(stored), COMMANDS.encode(written));
        assertEquals(Edn.read(expected), Edn.read(text(kept)));
    }

    @Test
    void unknownFieldsStayWithTheirCase() {
        assertKept("{:release {:seat 1 :x 1}}", new Release(2), "{:release {:seat 2 :x 1}}");
        assertKept("{:release {:seat 1 :x 1}}", new HoldSeat(1), "{:hold-seat {:seat 1}}");
        assertKept("{:upgrade {:seat 1 :x 1}}", new Release(1), "{:release {:seat 1}}");
        assertKept(
                "{:batch {:commands [{:refund {:id \"a\" :x 1}} {:cancel {:id \"a\" :x 2}} {:upgrade {:x 3}}]}}",
                new Batch(List.of(new Cancel("a", "late"), new Refund("a", "card"))),
                """
                {:batch {:commands [{:cancel {:id "a" :type "late" :x 2}} {:refund {:id "a" :type "card" :x 1}}]}}""");
    }

    @Codec.IdentifiedByKey
    sealed interface Status {
        record Waiting(int place) implements Status {}

        record Served(int place) implements Status {}
    }

    @Test
    void recordsOfDifferentCasesAreNeverTheSame() {
        byte[] refund = COMMANDS.encode(new Refund("a", null));
        assertTrue(COMMANDS.isSameRecord(refund, COMMANDS.encode(new Refund("a", "card"))));
        assertFalse(COMMANDS.isSameRecord(refund, COMMANDS.encode(new Cancel("a", null))));

        Codec<Status> codec = Codec.record(Status.class);
        byte[] waiting = codec.encode(new Status.Waiting(1));
        assertTrue(codec.isSameRecord(waiting, codec.encode(new Status.Waiting(2))));
        assertFalse(codec.isSameRecord(waiting, codec.encode(new Status.Served(1))));
    }

    @Test
    void aClientSubmitsCasesAndGetsThemAsResults() throws Exception {
        ReplicatedState.Apply<Command, Command, Command> swap = (last, command) -> new Step<>(command, last);
        try (TestCluster<ReplicatedState<Command, Command, Command>> cluster = TestCluster.start(
                        1,
                        name -> Quorate.<Command, Command, Command>state(name, new Tick(), swap)
                                .codecs(COMMANDS, COMMANDS)
                                .results(COMMANDS)
                                .set("default-command-timeout", Fixtures.LONG.toMillis()));
                StateClient<Command, Command> client = cluster.connect().openState(COMMANDS, COMMANDS)) {
            Command last = new Tick();
            for (Command command : STORED.keySet()) {
                assertEquals(last, client.submit(command).get());
                last = command;
            }
        }
    }

    @Test
    void aSharedMapHoldsCases() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1)) {
            SharedMap<Command> seats = cluster.node("a").map("seats", COMMANDS);
            seats.put("1", new HoldSeat(1));
            assertFalse(seats.replace("1", new Release(1), new Tick()));
            assertTrue(seats.replace("1", new HoldSeat(1), new Release(1)));
            assertEquals(new Release(1), seats.get("1"));
        }
    }
}
