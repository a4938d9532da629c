package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.until;

import java.time.Duration;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import quorate.java.QuorateException.Reason;

/** Caches and watches do not pass off the past as the present. */
@Timeout(180)
class StalenessTest {
    @Test
    void aNewWatchStartsAfterAcknowledgedWrites() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, Fixtures::server)) {
            KvStore member = cluster.node("a");
            KvStore client = cluster.client();
            for (String key : List.of("a", "b", "c")) {
                member.put(key, bytes("old")).get();
                CompletableFuture<Change> first = new CompletableFuture<>();
                client.watchKey(key, first::complete);
                member.delete(key).get();
                assertEquals(Change.Kind.DELETE, first.get().kind());
            }
        }
    }

    @Test
    void aFailedClientsDataGrowsStaleAndThrows() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, Fixtures::server)) {
            KvStore lenient = cluster.connect()
                    .set("throw-when-failed?", false)
                    .onError(failure -> {})
                    .open();
            KvStore strict = cluster.connect().onError(failure -> {}).open();
            SharedValue<String> value = strict.value("flag", Codec.text(), "old");
            SharedCounter counter = strict.counter("visits");
            SharedMap<String> map = strict.map("users", Codec.text());
            SharedSet set = strict.set("admins");
            View<?> members = strict.members("note");
            SharedValue<String> kept = lenient.value("flag", Codec.text(), "old");
            Set<String> keys = map.keySet();
            List<Supplier<Duration>> ages = List.of(
                    value::staleness, counter::staleness, map::staleness, set::staleness, members::staleness);
            long opened = System.nanoTime();
            for (Supplier<Duration> age : ages) {
                until(() -> since(opened).compareTo(age.get()) > 0);
            }

            // A cluster's first token ends its anonymous clients.
            clojure(
                    cluster.node("a"),
                    "(quorate.kv/put!! (quorate.kv/raw store) \"_tokens/app\" (.getBytes (str "
                            + "((requiring-resolve 'quorate.impl.tokens/record)"
                            + " {:token \"a-secret-that-no-client-has\", :admin? true}))))");
            for (KvStore store : List.of(lenient, strict)) {
                until(() -> store.status().role() == Status.Role.CLOSED);
            }
            until(() -> Boolean.TRUE.equals(
                    clojure(strict, "(quorate.impl.node/closed? (:quorate.raft/runtime store))")));
            long failed = System.nanoTime();

            assertEquals("old", kept.get());
            List<Executable> reads = List.of(
                    value::get,
                    counter::get,
                    members::get,
                    () -> map.get("ada"),
                    map::size,
                    keys::iterator,
                    () -> map.values().stream().count(),
                    () -> set.contains("ada"),
                    set::iterator,
                    () -> strict.atomically(() -> value.get()));
            reads.forEach(read -> assertFails(Reason.DENIED, "Connect a new client", read));
            for (Supplier<Duration> age : ages) {
                assertTrue(since(failed).compareTo(age.get()) <= 0);
            }
        }
    }

    private static Duration since(long nanos) {
        return Duration.ofNanos(System.nanoTime() - nanos);
    }
}
