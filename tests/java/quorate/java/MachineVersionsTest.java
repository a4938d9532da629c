package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import clojure.java.api.Clojure;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.junit.jupiter.api.Test;
import quorate.java.ReplicatedState.Context;
import quorate.java.ReplicatedState.Step;

/** Upgrades of a replicated state, and what happens to a server whose state differs. */
class MachineVersionsTest {
    private static final Duration PATIENCE = Duration.ofSeconds(50);

    private record Account(long balance) {}

    private record Wallet(long balance, String currency) {}

    private static ReplicatedState.Builder<Account, Long, Long> first(String server) {
        return Quorate.state(server, new Account(0), (Account a, Long n) -> new Step<>(new Account(a.balance + n), 1L))
                .codecs(Codec.number(), Codec.record(Account.class))
                .results(Codec.number())
                .machineVersion(1)
                .set("timeout-ms", 1000);
    }

    private static Step<Wallet, Long> deposit(Wallet wallet, Long n, Context context) {
        return new Step<>(new Wallet(wallet.balance + n, wallet.currency), context.machineVersion());
    }

    private static ReplicatedState.Builder<Wallet, Long, Long> second(String server) {
        return Quorate.stateMachine(server, new Wallet(0, "EUR"), MachineVersionsTest::deposit)
                .codecs(Codec.number(), Codec.record(Wallet.class))
                .results(Codec.number())
                .machineVersion(2)
                .migrate((wallet, to) -> new Wallet(wallet.balance, "EUR"))
                .set("timeout-ms", 1000);
    }

    /** Lets one cluster run two classes of state. */
    @SuppressWarnings("unchecked")
    private static ReplicatedState.Builder<Object, Long, Long> erased(ReplicatedState.Builder<?, Long, Long> builder) {
        return (ReplicatedState.Builder<Object, Long, Long>) builder;
    }

    private static Object statusOf(ReplicatedState<?, ?, ?> state, String key) {
        return ((Map<?, ?>) Clojure.var("quorate.raft", "status").invoke(state.unwrap())).get(Edn.keyword(key));
    }

    @Test
    void aRecordIsRenamedAndExtendedInARollingUpgrade() throws Exception {
        Set<String> upgraded = ConcurrentHashMap.newKeySet();
        try (TestCluster<ReplicatedState<Object, Long, Long>> cluster =
                        TestCluster.start(3, name -> erased(upgraded.contains(name) ? second(name) : first(name)));
                StateClient<Long, Long> client = cluster.connect().openState(Codec.number(), Codec.number())) {
            assertEquals(1L, client.submit(5L).get());
            cluster.node("a").current();
            upgraded.add("a");
            var a = cluster.restart("a");
            List<Object> seen = new CopyOnWriteArrayList<>();
            a.watch(seen::add);
            assertEquals(1L, client.submit(1L).get());
            Fixtures.until(() -> Long.valueOf(2).equals(statusOf(a, "agreed-index")));
            assertEquals(List.of(1L, 1L), List.of(a.machineVersion(), client.machineVersion()));
            var early = assertThrows(QuorateException.class, () -> a.awaitMachineVersion(2, Duration.ofMillis(50)));
            assertEquals(QuorateException.Reason.UNAVAILABLE, early.reason());

            for (String server : List.of("b", "c")) {
                upgraded.add(server);
                cluster.restart(server);
            }
            assertEquals(2, client.awaitMachineVersion(2, PATIENCE));
            Fixtures.until(() -> seen.contains(new Wallet(6, "EUR")));
            assertEquals(2L, a.submit(1L).get());
        }
    }

    @Test
    void aServerWhoseRecordDiffersGoesOutOfService() throws Exception {
        Map<String, Throwable> errors = new ConcurrentHashMap<>();
        try (TestCluster<ReplicatedState<Account, Long, Long>> cluster = TestCluster.start(3, name -> Quorate.state(
                        name,
                        new Account(0),
                        (Account a, Long n) -> new Step<>(new Account(name.equals("c") ? 0 : n), n))
                .codecs(Codec.number(), Codec.record(Account.class))
                .machineVersion(1)
                .set("timeout-ms", 1000)
                .onError(error -> errors.put(name, error)))) {
            cluster.node("a").submit(5L).get();
            var c = cluster.node("c");
            Fixtures.until(() -> c.cluster().outOfService().isPresent() && !errors.isEmpty());
            assertEquals(
                    QuorateException.Reason.UNAVAILABLE,
                    assertThrows(QuorateException.class, c::current).reason());
            assertEquals(
                    QuorateException.Reason.UNAVAILABLE,
                    assertThrows(QuorateException.class, c::local).reason());
            assertTrue(cluster.node("a").cluster().outOfService().isEmpty());
            assertEquals(Set.of("c"), errors.keySet());
        }
    }

    @Test
    void theContextDescribesTheCommand() throws Exception {
        try (TestCluster<ReplicatedState<Long, Long, Context>> cluster = TestCluster.start(
                1, name -> Quorate.stateMachine(name, 0L, (Long sum, Long n, Context at) -> new Step<>(sum, at))
                        .codecs(Codec.number(), Codec.number()))) {
            Instant before = Instant.now().minusSeconds(60);
            Context one = cluster.node("a").submit(1L).get();
            Context two = cluster.node("a").submit(1L).get();
            assertEquals(List.of(1L, 1L, 2L), List.of(one.machineVersion(), one.index(), two.index()));
            assertTrue(one.term() > 0 && one.time().isAfter(before));
            assertTrue(one.seed() != two.seed() && !one.id().equals(two.id()));
        }
    }

    @Test
    void anUpgradeIsCheckedWithoutACluster() {
        second("a").check(List.of(1L, 2L));
        second("a").checkUpgrade(1, new Wallet(0, null), List.of(1L, 2L));
        var wrong = second("a").migrate((wallet, to) -> null);
        String message = assertThrows(
                        IllegalStateException.class, () -> wrong.checkUpgrade(1, new Wallet(0, null), List.of(1L, 2L)))
                .getMessage();
        assertTrue(message.contains("The migration returned null"), message);
    }
}
