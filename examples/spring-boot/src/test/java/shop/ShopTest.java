package shop;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.stream.IntStream;
import org.awaitility.Awaitility;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.annotation.Import;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.test.context.ActiveProfiles;
import org.springframework.transaction.support.TransactionTemplate;
import quorate.java.Codec;
import quorate.java.JobId;
import quorate.java.JobInfo;
import quorate.java.JobOption;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import shop.Orders.Order;
import shop.Orders.State;

/** Runs the whole application, on an embedded Quorate node and an in-memory database. */
@SpringBootTest(properties = {"shop.attempts=3", "shop.max-backoff=1s", "shop.shipment-timeout=5s"})
@ActiveProfiles("local")
@Import({FaultyCarrier.class, SlowCommits.class})
class ShopTest {
    @Autowired Orders orders;
    @Autowired Invoices invoices;
    @Autowired FaultyCarrier carrier;
    @Autowired KvStore store;
    @Autowired JdbcClient database;
    @Autowired TransactionTemplate transactions;

    @BeforeAll
    static void allowForSlowMachines() {
        Awaitility.setDefaultTimeout(Duration.ofMinutes(2));
    }

    @Test
    void anOrderIsShipped() {
        orders.place("order-1", "1 Main Street");
        await().until(() -> orders.find("order-1").orElseThrow().state() == State.SHIPPED);
    }

    @Test
    void aShipmentWaitsForTheCommit() {
        transactions.executeWithoutResult(transaction -> {
            orders.place("uncommitted", "2 Main Street");
            awaitIdleShipping();
            assertThat(carrier.calls("uncommitted")).isZero();
        });
        assertThat(awaitState("uncommitted", State.SHIPPED).trackingNumber()).isNotNull();
    }

    @Test
    void aRollbackEnqueuesNothing() {
        awaitIdleShipping();
        long before = queue("shipments").stats().completed();
        transactions.executeWithoutResult(transaction -> {
            orders.place("rolled-back", "3 Main Street");
            transaction.setRollbackOnly();
        });
        awaitIdleShipping();
        assertThat(queue("shipments").stats().completed()).isEqualTo(before);
    }

    @Test
    void theOutboxKeepsAShipmentThatItsQueueRefuses() {
        awaitIdleShipping();
        JobQueue<String> shipments = queue("shipments");
        long limit = shipments.options().limit().orElseThrow();
        long failures = queue("shop.outbox").stats().failed();
        shipments.configure(QueueOption.limit(1)).join();
        JobId filler = shipments.offer("{}", JobOption.delay(Duration.ofDays(1))).join().id();
        try {
            orders.place("held-up", "4 Main Street");
            await().until(() -> queue("shop.outbox").stats().failed() > failures);
            assertThat(outboxSize()).isOne();
        } finally {
            shipments.cancel(filler).join();
            shipments.configure(QueueOption.limit(limit)).join();
        }
        awaitState("held-up", State.SHIPPED);
    }

    @Test
    void aJobThatTimesOutIsRolledBackAndRunsAgain() {
        carrier.before("hung", call -> new CountDownLatch(call == 1 ? 1 : 0).await());
        orders.place("hung", "5 Main Street");
        assertThat(awaitState("hung", State.SHIPPED).trackingNumber()).isNotNull();
        assertThat(carrier.calls("hung")).isEqualTo(2);
    }

    @Test
    void aRepeatedJobShipsNothing() {
        orders.place("repeated", "6 Main Street");
        awaitState("repeated", State.SHIPPED);
        queue("shipments").put("{\"orderId\":\"repeated\"}").join();
        awaitIdleShipping();
        assertThat(carrier.calls("repeated")).isOne();
    }

    @Test
    void aDeadLetterFailsItsOrderUntilThatIsRetried() {
        carrier.before("refused", call -> {
            if (call <= 3) {
                throw new IOException("No such street");
            }
        });
        orders.place("refused", "Nowhere");
        assertThat(awaitState("refused", State.FAILED).problem()).contains("No such street");

        assertThat(orders.retry("refused")).isTrue();
        assertThat(awaitState("refused", State.SHIPPED).problem()).isNull();
        assertThat(orders.retry("refused")).isFalse();
    }

    @Test
    void concurrentInvoicesAreNumberedWithoutGaps() throws Exception {
        List<String> ids = IntStream.range(0, 8).mapToObj(n -> "invoiced-" + n).toList();
        ids.forEach(id -> orders.place(id, "7 Main Street"));
        ExecutorService threads = Executors.newFixedThreadPool(ids.size());
        List<Future<Long>> numbers =
                threads.invokeAll(ids.stream().<Callable<Long>>map(id -> () -> invoices.issue(id)).toList());
        threads.shutdown();

        assertThat(numbers).map(Future::get).containsExactlyInAnyOrder(1L, 2L, 3L, 4L, 5L, 6L, 7L, 8L);
        assertThat(invoices.issue(ids.get(0))).isEqualTo(numbers.get(0).get());
    }

    @Test
    void aJobOfANewerVersionKeepsItsAttempts() {
        JobQueue<String> deliveries = queue("deliveries");
        JobId id = deliveries.offer("{\"productId\":\"nails\",\"quantity\":1,\"unit\":\"SHIPLOAD\"}").join().id();
        JobInfo<String> skipped = await().until(
                () -> deliveries.job(id).orElseThrow(),
                job -> job.lastError().isPresent() && job.state() != JobInfo.State.HELD);
        assertThat(skipped.attempts()).isZero();
        deliveries.cancel(id).join();
    }

    private JobQueue<String> queue(String name) {
        return store.queue(name, Codec.text());
    }

    private Order awaitState(String id, State state) {
        return await().until(() -> orders.find(id).orElseThrow(), order -> order.state() == state);
    }

    private long outboxSize() {
        return database.sql("select count(*) from outbox").query(Long.class).single();
    }

    /** Awaitility polls on its own thread, which sees only what is committed. */
    private void awaitIdleShipping() {
        long relays = queue("shop.outbox").stats().completed();
        await().until(() -> queue("shop.outbox").stats().completed() > relays
                && outboxSize() == 0
                && queue("shipments").stats().jobs() == 0);
    }
}
