package shop;

import java.util.Optional;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;
import org.springframework.transaction.annotation.Transactional;

/** Orders are kept in the database. Their shipments go through the {@link Outbox}, in the same transaction. */
@Service
class Orders {
    enum State { PLACED, SHIPPED, FAILED }

    record Order(String address, State state, String trackingNumber, String problem) {}

    private final JdbcClient database;
    private final Outbox outbox;

    Orders(JdbcClient database, Outbox outbox) {
        this.database = database;
        this.outbox = outbox;
    }

    @Transactional
    void place(String id, String address) {
        database.sql("insert into orders (id, address, state) values (?, ?, 'PLACED')").params(id, address).update();
        outbox.add(id);
    }

    /** Ships a failed order again. Returns false if there is no such order. */
    @Transactional
    boolean retry(String id) {
        int changed = database
                .sql("update orders set state = 'PLACED', problem = null where id = ? and state = 'FAILED'")
                .param(id)
                .update();
        if (changed > 0) {
            outbox.add(id);
        }
        return changed > 0;
    }

    Optional<Order> find(String id) {
        return database.sql("""
                        select address, state, tracking_number, problem
                        from orders left join parcels on order_id = id
                        where id = ?""")
                .param(id)
                .query(Order.class)
                .optional();
    }
}
