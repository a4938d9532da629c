package quorate.java;

import static org.junit.jupiter.api.Assertions.assertAll;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Fixtures.LONG;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.Function;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.function.Executable;
import quorate.java.QuorateException.Reason;

/** The mutators of maps and sets do not decide by a stale cache. */
@Timeout(180)
class StaleMutatorsTest {
    private static final Map<String, Function<Map<String, String>, Object>> OF_MAPS = new LinkedHashMap<>();
    private static final Map<String, Function<Set<String>, Object>> OF_SETS = new LinkedHashMap<>();

    static {
        OF_SETS.put("removeAll", set -> set.removeAll(List.of("k")));
        OF_SETS.put("removeAll of more", set -> set.removeAll(List.of("k", "x", "y")));
        OF_SETS.put("retainAll", set -> set.retainAll(Set.of()));
        OF_SETS.put("removeIf", set -> set.removeIf("k"::equals));
        OF_SETS.put("clear", set -> done(set::clear));
        OF_SETS.forEach((name, call) -> OF_MAPS.put("keys " + name, map -> call.apply(map.keySet())));
        OF_MAPS.put("entries remove", map -> map.entrySet().remove(Map.entry("k", "v")));
        OF_MAPS.put("entries removeAll", map -> map.entrySet().removeAll(Set.of(Map.entry("k", "v"))));
        OF_MAPS.put("entries retainAll", map -> map.entrySet().retainAll(Set.of()));
        OF_MAPS.put("entries removeIf", map -> map.entrySet().removeIf(entry -> entry.getValue().equals("v")));
        OF_MAPS.put("entries clear", map -> done(map.entrySet()::clear));
        OF_MAPS.put("values remove", map -> map.values().remove("v"));
        OF_MAPS.put("values removeAll", map -> map.values().removeAll(Set.of("v")));
        OF_MAPS.put("values retainAll", map -> map.values().retainAll(Set.of()));
        OF_MAPS.put("values removeIf", map -> map.values().removeIf("v"::equals));
        OF_MAPS.put("values clear", map -> done(map.values()::clear));
        OF_MAPS.put("replaceAll", map -> done(() -> map.replaceAll((key, value) -> value + "!")));
        OF_MAPS.put("remove", map -> map.remove("k", "v"));
        OF_MAPS.put("clear", map -> done(map::clear));
    }

    private static Object done(Runnable call) {
        call.run();
        return true;
    }

    /** One call of each mutator, by the name of the structure that it has to itself. */
    private static Map<String, FutureTask<Object>> prepare(KvStore store) {
        Map<String, FutureTask<Object>> calls = new HashMap<>();
        OF_MAPS.forEach((name, call) -> {
            SharedMap<String> map = store.map("map " + name, Codec.text());
            calls.put("map " + name, new FutureTask<>(() -> call.apply(map)));
        });
        OF_SETS.forEach((name, call) -> {
            SharedSet set = store.set("set " + name);
            calls.put("set " + name, new FutureTask<>(() -> call.apply(set)));
        });
        return calls;
    }

    private static void start(FutureTask<?> task) {
        new Thread(task).start();
    }

    // They found nothing to change, and returned false.
    @Test
    void theySeeWritesThatTheCacheLacks() {
        try (TestCluster<KvStore> cluster = TestCluster.start(3, Fixtures::server)) {
            List<String> servers = new ArrayList<>(cluster.servers());
            KvStore leader = cluster.node(servers.remove(servers.indexOf(cluster.untilLeader())));
            Map<String, FutureTask<Object>> calls = prepare(cluster.node(servers.get(0)));
            cluster.partition(servers.get(0));

            List<Executable> checks = new ArrayList<>();
            OF_MAPS.forEach((name, call) -> {
                SharedMap<String> map = leader.map("map " + name, Codec.text());
                map.put("k", "v");
                Map<String, String> expected = new HashMap<>(map);
                Object result = call.apply(expected);
                checks.add(() -> assertEquals(
                        List.of(result, expected), List.of(calls.get("map " + name).get(), map.current(LONG)), name));
            });
            OF_SETS.keySet().forEach(name -> {
                SharedSet set = leader.set("set " + name);
                set.add("k");
                checks.add(() -> assertEquals(
                        List.of(true, Set.of()), List.of(calls.get("set " + name).get(), set.current(LONG)), name));
            });
            calls.values().forEach(StaleMutatorsTest::start);
            cluster.heal();
            assertAll(checks);
        }
    }

    @Test
    void inAnOutageTheyFail() {
        try (TestCluster<KvStore> cluster = TestCluster.start(
                3, name -> Fixtures.server(name).set("default-command-timeout", 5_000))) {
            cluster.untilLeader();
            SharedMap<String> cached = cluster.node("a").map("cached", Codec.text());
            cached.put("k", "v");
            SharedSet set = cluster.node("a").set("set");
            Map<String, FutureTask<Object>> calls = prepare(cluster.node("a"));
            cluster.partition("a");

            calls.values().forEach(StaleMutatorsTest::start);
            assertEquals("v", cached.get("k"));
            assertFalse(set.removeAll(List.of()));
            assertAll(calls.entrySet().stream().map(call -> () -> {
                Throwable failure = assertThrows(ExecutionException.class, call.getValue()::get, call.getKey());
                Reason reason = ((QuorateException) failure.getCause()).reason();
                assertTrue(Set.of(Reason.UNAVAILABLE, Reason.COMMAND_TIMEOUT).contains(reason), call + " " + reason);
            }));

            cluster.node("a").close();
            assertThrows(QuorateException.class, () -> cached.computeIfAbsent("k", key -> "other"));
        }
    }

    // It returned the value that had been removed, and left the key absent.
    @Test
    void computeIfAbsentConfirmsItsLookup() {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, Fixtures::server)) {
            KvStore client = cluster.client();
            SharedMap<String> other = cluster.node("a").map("map", Codec.text());
            SharedMap<String> map = client.map("map", Codec.text());
            AtomicInteger calls = new AtomicInteger();
            for (int i = 1; i <= 30; i++) {
                other.put("k", "old");
                assertEquals("old", map.computeIfAbsent("k", key -> "new " + calls.incrementAndGet()));
                other.remove("k");
                assertEquals("new " + i, map.computeIfAbsent("k", key -> "new " + calls.incrementAndGet()));
            }
            assertNull(map.computeIfAbsent("absent", key -> null));
            assertEquals("first", map.computeIfAbsent("raced", key -> other.merge(key, "first", String::concat) + "!"));
            assertEquals("v", client.atomically(() -> map.computeIfAbsent("inside", key -> "v")));
            other.put("late", "v");
            assertTrue(client.atomically(() -> map.values().removeAll(Set.of("v"))));
            assertEquals(Map.of("k", "new 30", "raced", "first"), other.current(LONG));
        }
    }

    @Test
    void computeIfAbsentFailsInAnOutage() {
        try (TestCluster<KvStore> cluster = TestCluster.start(1, Fixtures::server)) {
            KvStore client = cluster.connect().set("default-command-timeout", 3_000).open();
            SharedMap<String> map = client.map("map", Codec.text());
            map.put("k", "v");
            cluster.kill("a");
            assertThrows(QuorateException.class, () -> map.computeIfAbsent("k", key -> "other"));
            assertEquals("v", map.get("k"));
        }
    }
}
