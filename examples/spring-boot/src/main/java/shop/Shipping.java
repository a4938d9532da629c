package shop;

import io.micrometer.core.instrument.Counter;
import io.micrometer.core.instrument.MeterRegistry;
import java.io.IOException;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Component;
import org.springframework.transaction.annotation.Transactional;
import quorate.java.DeadLetter;
import quorate.spring.QuorateListener;

/** Ships orders, and marks those that cannot be shipped. */
@Component
class Shipping {
    private static final Logger LOG = LoggerFactory.getLogger(Shipping.class);

    private final JdbcClient database;
    private final Carrier carrier;
    private final Counter failures;

    Shipping(JdbcClient database, Carrier carrier, MeterRegistry meters) {
        this.database = database;
        this.carrier = carrier;
        this.failures = meters.counter("shop.shipments.failed");
    }

    /** Spring would commit the first half after a checked exception. The starter prevents that after an interrupt. */
    @Transactional(rollbackFor = IOException.class)
    @QuorateListener(queue = "shipments", threads = "4", concurrency = "16", timeout = "${shop.shipment-timeout}",
            attempts = "${shop.attempts}", maxBackoff = "${shop.max-backoff}")
    void ship(Shipment shipment) throws IOException, InterruptedException {
        String id = shipment.orderId();
        String claim = "update orders set state = 'SHIPPED' where id = ? and state = 'PLACED'";
        if (database.sql(claim).param(id).update() == 0) {
            return; // An earlier run has committed.
        }
        database.sql("insert into parcels values (?, ?)").params(id, carrier.book(id)).update();
    }

    /** Returning removes the letter, so the cluster's alert on dead letters stays quiet. Alert on the counter. */
    @QuorateListener(deadLettersOf = "shipments", timeout = "1m")
    void giveUp(DeadLetter<Shipment> letter) {
        String id = letter.job().orderId();
        String mark = "update orders set state = 'FAILED', problem = ? where id = ? and state = 'PLACED'";
        if (database.sql(mark).params(letter.reason(), id).update() > 0) {
            failures.increment();
            LOG.error("Gave up on the order {} after {} attempts: {}", id, letter.attempts(), letter.reason());
        }
    }
}
