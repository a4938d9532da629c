package shop;

import java.util.List;
import java.util.UUID;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Propagation;
import org.springframework.transaction.annotation.Transactional;
import quorate.java.JobOption;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.spring.QuorateCodecs;
import quorate.spring.QuorateScheduled;

/**
 * Enqueues a shipment if, and only after, its transaction commits. A put inside the transaction would also run if the
 * instance died before the commit, and would make orders depend on the cluster.
 */
@Component
class Outbox {
    record Entry(String id, String orderId) {}

    private final JdbcClient database;
    private final JobQueue<Shipment> shipments;

    Outbox(JdbcClient database, KvStore store, QuorateCodecs codecs) {
        this.database = database;
        shipments = store.queue("shipments", codecs.of(Shipment.class), QueueOption.limit(100_000));
    }

    @Transactional(propagation = Propagation.MANDATORY)
    void add(String orderId) {
        database.sql("insert into outbox (id, order_id) values (?, ?)").params(UUID.randomUUID(), orderId).update();
    }

    @QuorateScheduled(name = "outbox", every = "1s", timeout = "1m", attempts = "1000", maxBackoff = "10s")
    void relay() throws Exception {
        List<Entry> entries = database.sql("select id, order_id from outbox limit 500").query(Entry.class).list();
        for (Entry entry : entries) {
            shipments.put(new Shipment(entry.orderId()), JobOption.id(entry.id())).get();
            database.sql("delete from outbox where id = ?").param(entry.id()).update();
        }
    }
}
