package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.function.LongConsumer;
import java.util.stream.Stream;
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

    @Test
    void aListenerGetsTheCurrentStateAndEachChange(@TempDir Path directory) throws Exception {
        List<String> first = new CopyOnWriteArrayList<>();
        List<String> second = new CopyOnWriteArrayList<>();
        try (var text = Quorate.state("", (String all, String more) -> new Step<>(more.isEmpty() ? all : all + more, 0))
                .codecs(Codec.text(), Codec.text())
                .directory(directory)
                .open()) {
            text.submit("a").get();
            text.watch(second::add);
            Watch watch = text.watch(first::add);
            Fixtures.until(() -> first.size() == 1 && second.size() == 1);
            text.submit("").get();
            text.submit("b").get();
            Fixtures.until(() -> first.contains("ab") && second.contains("ab"));
            watch.close();
            text.submit("c").get();
        }
        assertEquals(List.of("a", "ab"), first);
        assertEquals(List.of("a", "ab", "abc"), second);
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

    /** Opens a sum whose function first passes each command to {@code before}. */
    private static ReplicatedState<Long, Long, Long> sum(Path directory, LongConsumer before) {
        ReplicatedState<Long, Long, Long> sum = Quorate.state(0L, (Long total, Long n) -> {
                    before.accept(n);
                    return new Step<>(total + n, total + n);
                })
                .codecs(Codec.number(), Codec.number())
                .directory(directory)
                .open();
        sum.cluster().awaitQuorum(Duration.ofSeconds(30));
        return sum;
    }

    /** Submits 2 and 3 while the function is busy with 1, so that they are applied in one batch. */
    private static List<CompletableFuture<Long>> behindOne(
            ReplicatedState<Long, Long, Long> sum, CompletableFuture<Void> busy, CompletableFuture<Void> begin)
            throws InterruptedException {
        sum.submit(1L);
        busy.join();
        List<CompletableFuture<Long>> results = List.of(sum.submit(2L), sum.submit(3L));
        while (!sum.cluster().metrics().matches("(?s).*\\nquorate_host_lag\\S* 3\\b.*")) {
            Thread.sleep(5);
        }
        begin.complete(null);
        return results;
    }

    @Test
    void aResultDoesNotWaitForTheNextCommand(@TempDir Path directory) throws Exception {
        CompletableFuture<Void> busy = new CompletableFuture<>();
        CompletableFuture<Void> begin = new CompletableFuture<>();
        CompletableFuture<Void> release = new CompletableFuture<>();
        try (var sum = sum(directory, n -> {
            busy.complete(null);
            (n == 3 ? release : begin).join();
        })) {
            try {
                assertEquals(3L, behindOne(sum, busy, begin).get(0).get(20, TimeUnit.SECONDS));
            } finally {
                release.complete(null);
            }
        }
    }

    @Test
    void aFunctionThatClosesItsServerGetsNoFurtherCommand(@TempDir Path directory) throws Exception {
        CompletableFuture<Void> busy = new CompletableFuture<>();
        CompletableFuture<Void> begin = new CompletableFuture<>();
        CompletableFuture<ReplicatedState<Long, Long, Long>> self = new CompletableFuture<>();
        CompletableFuture<Thread> closer = new CompletableFuture<>();
        List<Long> seen = new CopyOnWriteArrayList<>();
        self.complete(sum(directory, n -> {
            seen.add(n);
            busy.complete(null);
            begin.join();
            if (n == 2) {
                self.join().close();
                closer.complete(Thread.currentThread());
            }
        }));
        List<CompletableFuture<Long>> results = behindOne(self.get(), busy, begin);
        closer.get().join();
        assertEquals(List.of(1L, 2L), seen);
        assertThrows(ExecutionException.class, results.get(1)::get);
        try (var sum = sum(directory, n -> {})) {
            assertEquals(6L, sum.current());
        }
    }

    @Test
    void anInterruptEndsWithItsCommand(@TempDir Path directory) throws Exception {
        List<Boolean> found = new CopyOnWriteArrayList<>();
        try (var sum = sum(directory, n -> {
            found.add(Thread.currentThread().isInterrupted());
            Thread.currentThread().interrupt();
        })) {
            sum.submit(1L).get();
            sum.submit(2L).get();
        }
        assertEquals(List.of(false, false), found);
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

    private record Items(List<Long> all) {}

    /** Backs up one item, and submits another while the codec waits. Returns whether that was applied meanwhile. */
    private static boolean appliesDuringABackup(
            Path root, ReplicatedState.Apply<Items, Long, Long> apply, long waitMillis) throws Exception {
        CountDownLatch encoding = new CountDownLatch(1);
        CountDownLatch applied = new CountDownLatch(1);
        CompletableFuture<Boolean> overtaken = new CompletableFuture<>();
        CompletableFuture<Integer> encoded = new CompletableFuture<>();
        Codec<Items> plain = Codec.record(Items.class);
        Codec<Items> slow = Codec.of(plain::decode, items -> {
            // The initial state is encoded too, for the first snapshot.
            if (items.all().isEmpty() || Thread.currentThread().getName().startsWith("quorate-digest")) {
                return plain.encode(items);
            }
            encoding.countDown();
            overtaken.complete(applied.await(waitMillis, TimeUnit.MILLISECONDS));
            encoded.complete(items.all().size());
            return plain.encode(items);
        });
        try (var state = Quorate.state(new Items(new ArrayList<>()), apply)
                .codecs(Codec.number(), slow)
                .directory(root.resolve("data"))
                .open()) {
            state.submit(1L).get();
            FutureTask<Backup> backup = new FutureTask<>(() -> state.cluster().backup(root.resolve("backup")));
            new Thread(backup).start();
            encoding.await();
            state.submit(2L).get();
            applied.countDown();
            backup.get();
            assertEquals(1, encoded.get(), "the items in the snapshot of index 1");
            return overtaken.get();
        }
    }

    /** The codec ran on another thread while commands were applied, so a restart applied those twice. */
    @Test
    void aMutatedStateIsEncodedAtExactlyItsIndex(@TempDir Path root) throws Exception {
        appliesDuringABackup(
                root,
                (items, item) -> {
                    items.all().add(item);
                    return new Step<>(items, item);
                },
                500);
    }

    @Test
    void anImmutableStateIsEncodedWhileCommandsAreApplied(@TempDir Path root) throws Exception {
        assertTrue(appliesDuringABackup(root, (items, item) -> new Step<>(new Items(List.of(item)), item), 30_000));
    }

    @Test
    void aStateCannotJoinAStore(@TempDir Path root) throws Exception {
        var servers = Map.of("a", Fixtures.freeAddress(), "b", Fixtures.freeAddress());
        try (var store = Quorate.kv("a").servers(servers).directory(root.resolve("a")).open();
                var state = sum("b").servers(servers).directory(root.resolve("b")).open()) {
            Fixtures.until(() -> Stream.of(store.status(), state.status())
                    .allMatch(status -> String.valueOf(status.problem()).contains("need the same kind")));
        }
    }
}
