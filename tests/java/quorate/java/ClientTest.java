package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;
import static quorate.java.Failures.assertFails;
import static quorate.java.Failures.reasonOf;
import static quorate.java.Fixtures.LONG;
import static quorate.java.Fixtures.bytes;
import static quorate.java.Fixtures.clojure;
import static quorate.java.Fixtures.freeAddress;
import static quorate.java.Fixtures.server;
import static quorate.java.Fixtures.until;

import clojure.java.api.Clojure;
import clojure.lang.IFn;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.LongStream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Clients of stores and state machines. */
@Timeout(180)
class ClientTest {
    private static final String SECRET = "a-secret-for-the-shop-in-this-test";

    @TempDir
    Path directory;

    @Test
    void aClientSurvivesAFailoverAndReportsALostQuorum() throws Exception {
        try (TestCluster<KvStore> cluster =
                TestCluster.start(3, name -> server(name).set("session-ms", 120_000))) {
            KvStore client = cluster.connect().name("shop").open();
            assertEquals(Status.Role.CLIENT, client.status().role());
            assertEquals(
                    Set.copyOf(cluster.node("a").cluster().members()),
                    Set.copyOf(client.cluster().members()));
            AtomicReference<Leadership> latest = new AtomicReference<>();
            client.cluster().watch(latest::set);
            SharedCounter visits = client.counter("visits");
            Grant grant = client.acquire("nightly").get();

            String gateway = (String) clojure(client, "(some :gateway (repeatedly #(quorate.raft/status store)))");
            var sums = LongStream.range(0, 100).mapToObj(i -> visits.add(1)).toList();
            cluster.kill(gateway);
            assertEquals(
                    LongStream.rangeClosed(1, 100).boxed().toList(),
                    sums.stream().map(CompletableFuture::join).toList());

            cluster.kill(cluster.untilLeader());
            until(() -> !latest.get().hasQuorum());
            cluster.restart(gateway);
            until(() -> latest.get().hasQuorum());
            assertTrue(client.put("k", bytes("v"), PutOption.whileHeld(grant))
                    .get()
                    .succeeded());

            cluster.killClient(client);
            try (KvStore other = Quorate.connect(cluster.clientAddresses().toArray(String[]::new))
                    .connectTimeout(LONG)
                    .set("default-command-timeout", LONG.toMillis())
                    .open()) {
                assertEquals(
                        "shop", other.catalog().lock("nightly").holders().get(0).server());
                assertEquals(100, other.counter("visits").get());
            }
        }
    }

    @Test
    void aTokenGrantsOnlyItsRights() throws Exception {
        Token shop = Token.of("shop", SECRET)
                .read("cart/")
                .write("cart/")
                .readRaw("web/")
                .writeRaw("web/")
                .data("stock")
                .queues("mail")
                .logs("events")
                .edn()
                .locks(":nightly")
                .read("[:order]");
        assertFalse(shop.toString().contains(SECRET));
        Token admin = Token.of("admin", SECRET + "2").admin();
        try (TestCluster<KvStore> cluster =
                TestCluster.start(1, name -> server(name).clientTokens(shop, admin))) {
            assertFails(Reason.DENIED, "token", cluster::client);
            assertFails(Reason.DENIED, "token", cluster.connect().token("wrong")::open);

            KvStore client = cluster.connect().token(SECRET).open();
            client.put("cart/ann", bytes("x"), PutOption.ifAbsent()).get();
            client.raw().put("web/a", bytes("x"), PutOption.ifAbsent()).get();
            client.map("stock", Codec.number()).put("nails", 1L);
            client.queue("mail", Codec.text()).put("x").get();
            client.log("events", Codec.text()).append("x").get();
            client.edn().acquire(":nightly").get().close();
            assertTrue(client.edn().get("[:order 1]").get().isEmpty());

            assertEquals(Reason.DENIED, reasonOf(client.put("web/a", bytes("x"))));
            assertEquals(Reason.DENIED, reasonOf(client.raw().get("cart/ann")));
            assertEquals(Reason.DENIED, reasonOf(client.edn().delete("[:order 1]")));
            assertEquals(Reason.DENIED, reasonOf(client.acquire(":nightly")));
            assertFails(Reason.DENIED, "other", () -> client.map("other", Codec.text()));
            assertFails(Reason.DENIED, "", () -> client.watch(Prefix.ALL, change -> {}));
            assertTrue(cluster.connect()
                    .token(SECRET + "2")
                    .open()
                    .get("web/a")
                    .get()
                    .isEmpty());
        }
    }

    @Test
    void aClientWaitsForItsClusterButCannotAdministerIt() throws Exception {
        String address = freeAddress();
        ClientOptions impatient = Quorate.connect(address).connectTimeout(Duration.ofMillis(500));
        until(() -> assertFails(Reason.UNAVAILABLE, "", impatient::open)
                .getMessage()
                .contains(address));
        FutureTask<KvStore> opening = new FutureTask<>(Quorate.connect(address).connectTimeout(LONG)::open);
        new Thread(opening).start();
        assertThrows(TimeoutException.class, () -> opening.get(500, TimeUnit.MILLISECONDS));
        try (KvStore server = server("a")
                        .directory(directory)
                        .clients(address)
                        .maxClients(1)
                        .open();
                KvStore client = opening.get()) {
            assertEquals(Optional.of(address), server.cluster().clientAddress());
            client.cluster().awaitQuorum(LONG);
            assertTrue(client.cluster().metrics().contains("quorate_"));
            assertFails(Reason.INVALID, "member", () -> client.cluster().remove("a"));
            assertFails(Reason.INVALID, "member", () -> client.cluster().backup(directory.resolve("backup")));
        }
    }

    @Test
    void aClientVerifiesTheServersCertificate() throws Exception {
        Path own = certificates("own");
        try (KvStore server = server("a")
                .directory(directory.resolve("a"))
                .tls(own.resolve("a.pem"), own.resolve("a.key"), own.resolve("ca.pem"))
                .clients("127.0.0.1:0")
                .waitForCluster(LONG)
                .open()) {
            ClientOptions options = Quorate.connect(
                            server.cluster().clientAddress().orElseThrow())
                    .connectTimeout(LONG);
            try (KvStore client = options.trust(own.resolve("ca.pem")).open()) {
                assertEquals(List.of("a"), client.status().members());
            }
            assertFails(
                    Reason.REFUSED,
                    "certificate",
                    options.trust(certificates("other").resolve("ca.pem"))::open);
        }
    }

    private Path certificates(String name) {
        IFn resolve = Clojure.var("clojure.core", "requiring-resolve");
        ((IFn) resolve.invoke(Clojure.read("quorate.tls-test/make-certificates")))
                .invoke(directory.resolve(name).toFile());
        return directory.resolve(name);
    }

    record Receipt(int balance) {}

    @Test
    void aStateMachineReturnsResultsAndFailures() throws Exception {
        Codec<Receipt> receipts = Codec.record(Receipt.class).asChecked(receipt -> receipt, receipt -> {
            if (receipt.balance() == 13) {
                throw new AssertionError("unlucky");
            }
            return receipt;
        });
        ReplicatedState.Apply<Long, Long, Receipt> deposit =
                (sum, n) -> new Step<>(sum + n, new Receipt(Math.toIntExact(sum + n)));
        try (TestCluster<ReplicatedState<Long, Long, Receipt>> cluster = TestCluster.start(
                        3,
                        name -> Quorate.state(name, 0L, deposit)
                                .codecs(Codec.number(), Codec.number())
                                .results(receipts)
                                .set("default-command-timeout", LONG.toMillis()));
                StateClient<Long, Receipt> client = cluster.connect().openState(Codec.number(), receipts)) {
            assertEquals(new Receipt(4), cluster.node("a").submit(4L).get());
            assertEquals(new Receipt(10), client.submit(6L).get());
            assertEquals(Reason.STATE_MACHINE, reasonOf(client.submit(1L << 40)));

            assertEquals(Reason.NO_RESULT, reasonOf(client.submit(3L)));
            assertEquals(Reason.NO_RESULT, reasonOf(cluster.node("a").submit(0L)));
            assertEquals(
                    Reason.NO_RESULT,
                    reasonOf(cluster.connect()
                            .openState(Codec.number(), Codec.text())
                            .submit(1L)));
            assertFails(Reason.REFUSED, "", cluster::client);

            cluster.kill(cluster.untilLeader());
            assertEquals(new Receipt(15), client.submit(1L).get());
            assertEquals(Status.Role.CLIENT, client.status().role());
        }
    }
}
