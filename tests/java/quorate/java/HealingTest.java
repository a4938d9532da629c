package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.freeAddress;
import static quorate.java.Fixtures.server;
import static quorate.java.Fixtures.until;

import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicReference;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Clients that outlast their token, their servers and their cluster. */
@Timeout(180)
class HealingTest {
    private static final String OLD = "the-old-secret-of-this-test";
    private static final String NEW = "the-new-secret-of-this-test";

    @TempDir
    Path directory;

    private final String address = freeAddress();

    private KvStore.Builder member(String data) {
        return server("a").directory(directory.resolve(data)).clients(address).waitForCluster(LONG);
    }

    private ClientOptions client() {
        return Quorate.connect(address)
                .connectTimeout(LONG)
                .set("default-command-timeout", LONG.toMillis())
                .set("session-ms", 120_000);
    }

    @Test
    void aNewTokenKeepsTheLocks() throws Exception {
        AtomicReference<String> token = new AtomicReference<>(OLD);
        Path file = Files.writeString(directory.resolve("token"), OLD);
        KvStore before = member("a").clientTokens(Token.of("app", OLD).admin()).open();
        try (before;
                KvStore supplied = client().tokenSupplier(token::get).open();
                KvStore filed = client().tokenFile(file).open()) {
            Grant one = supplied.acquire("one").get();
            Grant two = filed.acquire("two").get();
            token.set(NEW);
            Files.writeString(file, NEW);
            closeNow(before);
            try (KvStore after = member("a").clientTokens(Token.of("app", NEW).admin()).open()) {
                assertTrue(supplied.put("k", bytes("1"), PutOption.whileHeld(one)).get().succeeded());
                assertTrue(filed.put("k", bytes("2"), PutOption.whileHeld(two)).get().succeeded());
                assertTrue(after.get("k").get().isPresent());
            }
        }
    }

    @Test
    void aClientLearnsTheAdvertisedAddress() throws Exception {
        String advertised = freeAddress();
        try (KvStore server = member("a").advertiseClients(advertised).open();
                KvStore client = client().discoverServers().open()) {
            assertEquals(address, server.cluster().clientAddress().orElseThrow());
            until(() -> List.of(advertised).equals(clojure(client, "(:discovered (quorate.raft/status store))")));
        }
    }

    @Test
    void aMapOutlastsARestore() throws Exception {
        Path file = directory.resolve("backup");
        KvStore before = member("a").open();
        try (before;
                KvStore client = client().rejoin().open()) {
            Map<String, Long> stock = client.map("stock", Codec.number());
            stock.put("nails", 1L);
            before.cluster().backup(file);
            stock.put("screws", 2L);
            Grant grant = client.acquire("nightly").get();
            closeNow(before);
            Backup.restore(file, directory.resolve("restored"));
            try (KvStore after = member("restored").open()) {
                until(() -> stock.equals(Map.of("nails", 1L)));
                assertFalse(grant.held());
                stock.put("bolts", 3L);
                until(() -> after.map("stock", Codec.number()).containsKey("bolts"));
            }
        }
    }

    /** The compiler warns of closing a resource inside its own block. */
    private static void closeNow(KvStore store) {
        store.close();
    }
}
