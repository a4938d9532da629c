package shop;

import java.time.Duration;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import quorate.java.Codec;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.Recurrence;
import quorate.java.Registration;
import quorate.java.SharedMap;
import quorate.java.SharedValue;
import quorate.java.WorkOption;

/** A recurring job that takes effect once per tick, however many instances are running. */
@RestController
class Stocktake implements AutoCloseable {
    record Report(long runs, long items) {}

    private final SharedValue<Report> report;
    private final Registration worker;

    Stocktake(KvStore store, SharedMap<Product> products, @Value("${shop.stocktake-period}") Duration period) {
        report = store.value("report", Codec.record(Report.class), new Report(0, 0));
        JobQueue<String> jobs = store.queue("stocktake", Codec.text());
        // Idempotent, so every instance can do this.
        jobs.schedule("regular", "all products", Recurrence.every(period)).join();
        // Without keepAlive, an instance that has no web server would exit at once.
        worker = jobs.work(1, job -> {
            long items = products.values().stream().mapToLong(Product::stock).sum();
            // Acknowledging in the same transaction keeps a crash from counting the run twice.
            store.atomically(() -> {
                report.update(last -> new Report(last.runs() + 1, items));
                return job.done();
            });
        }, WorkOption.keepAlive());
    }

    @GetMapping("/report")
    Report report() {
        return report.get();
    }

    @Override
    public void close() {
        worker.close();
        report.close();
    }
}
