package shop;

import java.time.Duration;
import java.util.concurrent.TimeoutException;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.stereotype.Service;
import org.springframework.transaction.support.TransactionTemplate;

/** Numbers invoices without gaps, under a lock that all instances share. */
@Service
class Invoices {
    private final JdbcClient database;
    private final TransactionTemplate transactions;
    private final LockRegistry<?> locks;

    Invoices(JdbcClient database, TransactionTemplate transactions, LockRegistry<?> locks) {
        this.database = database;
        this.transactions = transactions;
        this.locks = locks;
    }

    /**
     * Returns the number of an order's invoice. The transaction begins inside the lock, so that waiting takes no
     * connection. If the lock is lost meanwhile, the table's keys refuse a second use of the number.
     */
    long issue(String orderId) throws InterruptedException, TimeoutException {
        return locks.executeLocked("invoices", Duration.ofSeconds(30), () -> {
            return transactions.execute(transaction -> findOrInsert(orderId));
        });
    }

    private long findOrInsert(String orderId) {
        return database.sql("select number from invoices where order_id = ?")
                .param(orderId)
                .query(Long.class)
                .optional()
                .orElseGet(() -> insert(orderId));
    }

    private long insert(String orderId) {
        long number = database.sql("select coalesce(max(number), 0) + 1 from invoices").query(Long.class).single();
        database.sql("insert into invoices values (?, ?)").params(number, orderId).update();
        return number;
    }
}
