package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.ReplicatedState.Step;

/** Replicated states in a test's cluster, and the check of their functions. */
class StateTest {
    private static ReplicatedState.Builder<Long, Long, String> sum(String server) {
        return Quorate.state(server, 0L, (Long sum, Long n) -> new Step<>(sum + n, "now " + (sum + n)))
                .codecs(Codec.number(), Codec.number());
    }

    @Test
    void aStateSurvivesItsLeader() throws Exception {
        try (TestCluster<ReplicatedState<Long, Long, String>> cluster = TestCluster.start(3, StateTest::sum)) {
            String old = cluster.untilLeader();
            assertEquals("now 2", cluster.node(old).submit(2L).get());
            cluster.kill(old);
            assertEquals("now 5", cluster.node(cluster.untilLeader()).submit(3L).get());
            assertEquals(5L, cluster.restart(old).current());
        }
    }

    private record Cart(String items) {
        static final Cart EMPTY = new Cart("");
        static final StateCodec<Long, Cart> CODEC =
                new StateCodec<>(Codec.number(), Codec.text().as(Cart::new, Cart::items));

        Step<Cart, String> apply(Long item) {
            return new Step<>(new Cart(items + item), "added " + item);
        }
    }

    @Test
    void aServerThatIsAloneNeedsNoName(@TempDir Path directory) throws Exception {
        try (ReplicatedState<Cart, Long, String> cart = Quorate.state(Cart.EMPTY, Cart::apply)
                .codec(Cart.CODEC)
                .directory(directory)
                .open()) {
            assertEquals("added 7", cart.submit(7L).get());
        }
        try (var named = Quorate.state("local", Cart.EMPTY, Cart::apply)
                .codec(Cart.CODEC)
                .directory(directory)
                .open()) {
            assertEquals(new Cart("7"), named.current());
        }
    }

    @Test
    void aServerAmongOthersNeedsItsName(@TempDir Path directory) {
        var nameless = Quorate.state(Cart.EMPTY, Cart::apply)
                .codec(Cart.CODEC)
                .directory(directory)
                .servers(Map.of("a", "127.0.0.1:7001"));
        String message = assertThrows(QuorateException.class, nameless::open).getMessage();
        assertTrue(message.contains("\"local\", is not among"), message);
    }

    @Test
    void aFunctionWithAClockIsFound() {
        sum("a").check(List.of(1L, 2L));
        ReplicatedState.Builder<Long, Long, Long> wrong = Quorate.state(
                        "a", 0L, (Long last, Long n) -> new Step<>(n == 7 ? System.nanoTime() : last, n))
                .codecs(Codec.number(), Codec.number());
        String message = assertThrows(IllegalStateException.class, () -> wrong.check(List.of(1L, 7L, 2L)))
                .getMessage();
        assertTrue(message.endsWith("Commands: [7]"), message);
    }
}
