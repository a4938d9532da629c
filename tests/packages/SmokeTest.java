import java.nio.file.Path;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.TestCluster;

/** What a developer's machine must be able to do. The hosted workflow runs it on macOS and Windows. */
public final class SmokeTest {
    private SmokeTest() {}

    /** Restarts a node in the directory "data", then uses a test cluster through a client, across a failover. */
    public static void main(String[] arguments) throws Exception {
        for (long start = 1; start <= 2; start++) {
            try (KvStore node = Quorate.kv("a").directory(Path.of("data")).open()) {
                expect(start, node.counter("starts").add(1).get());
            }
        }
        try (TestCluster<KvStore> cluster = TestCluster.start(3)) {
            String leader = cluster.untilLeader();
            try (KvStore client = cluster.client()) {
                expect(1, client.counter("visits").add(1).get());
            }
            cluster.kill(leader);
            cluster.untilLeader();
            try (KvStore client = cluster.client()) {
                expect(2, client.counter("visits").add(1).get());
            }
        }
        System.out.println("The smoke test passed on " + System.getProperty("os.name") + ".");
    }

    private static void expect(long expected, long actual) {
        if (actual != expected) {
            throw new AssertionError("The counter is " + actual + " instead of " + expected + ".");
        }
    }
}
