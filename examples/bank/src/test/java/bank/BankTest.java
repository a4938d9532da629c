package bank;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.RegisterExtension;
import quorate.java.KvStore;
import quorate.java.TestCluster;
import quorate.java.junit.ClusterExtension;

class BankTest {
    /** Three real servers for each test. */
    @RegisterExtension
    final ClusterExtension servers = new ClusterExtension(3);

    @Test
    void moneyThatWasAcknowledgedSurvivesTheLeader(TestCluster<KvStore> cluster) {
        String old = cluster.untilLeader();
        Bank bank = new Bank(cluster.node(old));
        assertEquals(100, bank.deposit("ann", 100));
        assertTrue(bank.transfer("ann", "bob", 70));
        assertFalse(bank.transfer("ann", "bob", 70));

        cluster.kill(old);
        Bank other = new Bank(cluster.node(cluster.untilLeader()));
        assertTrue(other.transfer("bob", "ann", 20));
        assertEquals(Map.of("ann", 50L, "bob", 50L), other.balances());
    }

    @Test
    void noMoneyIsLostWhenAllServersMoveIt(TestCluster<KvStore> cluster) {
        List<Bank> banks = cluster.servers().stream()
                .map(server -> new Bank(cluster.node(server)))
                .toList();
        banks.get(0).deposit("ann", 100);
        CompletableFuture<?>[] transfers = Stream.of(1L, 2L, 3L, 4L, 5L)
                .flatMap(amount -> banks.stream()
                        .map(bank -> CompletableFuture.runAsync(() -> bank.transfer("ann", "bob", amount))))
                .toArray(CompletableFuture<?>[]::new);
        CompletableFuture.allOf(transfers).join();

        banks.get(0).deposit("ann", 0);
        assertEquals(Map.of("ann", 55L, "bob", 45L), banks.get(0).balances());
    }
}
