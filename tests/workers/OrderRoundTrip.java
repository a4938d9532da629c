import java.math.BigDecimal;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.KvStore;
import quorate.java.Quorate;

/** Sends a record to the Python worker of quorate.python-worker-test, and expects an equal one back. */
final class OrderRoundTrip {
    enum Status { ON_HOLD }

    record Line(String sku, int itemCount, double weight) {}

    record Order(UUID id, Instant placedAt, BigDecimal unitPrice, Status status, Set<String> tags, List<Line> lines,
            Map<String, Long> stock, Optional<String> note) {}

    private OrderRoundTrip() {}

    public static void main(String[] servers) {
        Order sent = new Order(UUID.randomUUID(), Instant.parse("2030-01-31T09:00:00.123456789Z"),
                new BigDecimal("9.90"), Status.ON_HOLD, Set.of("gift", "fragile"), List.of(new Line("a-1", 2, 0.5)),
                Map.of("north_east", 3L), Optional.empty());
        try (KvStore store = Quorate.connect(servers).open()) {
            store.queue("work", Codec.record(Order.class)).put(sent).join();
            Job<Order> reply = store.queue("replies", Codec.record(Order.class)).take().join();
            System.out.println(sent.equals(reply.value()) ? "equal" : sent + " became " + reply.value());
            reply.done().join();
        }
    }
}
