package shop;

import java.time.OffsetDateTime;
import java.time.ZoneOffset;
import org.springframework.jdbc.core.simple.JdbcClient;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import quorate.java.Job;
import quorate.java.SharedMap;
import quorate.spring.QuorateScheduled;

/** A recurring job that runs on one instance per tick. */
@RestController
class Stocktake {
    record Report(long runs, long items) {}

    private final SharedMap<Product> products;
    private final JdbcClient database;

    Stocktake(SharedMap<Product> products, JdbcClient database) {
        this.products = products;
        this.database = database;
    }

    /** The tick is the same in every attempt, so a repeated run overwrites its own row. */
    @QuorateScheduled(name = "stocktake", every = "${shop.stocktake-period}", timeout = "5m",
            attempts = "${shop.attempts}", maxBackoff = "${shop.max-backoff}")
    void count(Job<?> job) {
        OffsetDateTime tick = job.tick().orElseThrow().atOffset(ZoneOffset.UTC);
        long items = products.values().stream().mapToLong(Product::stock).sum();
        database.sql("merge into stocktakes key (tick) values (?, ?)").params(tick, items).update();
    }

    @GetMapping("/report")
    Report report() {
        return database.sql("select count(*) over () as runs, items from stocktakes order by tick desc limit 1")
                .query(Report.class)
                .optional()
                .orElse(new Report(0, 0));
    }
}
