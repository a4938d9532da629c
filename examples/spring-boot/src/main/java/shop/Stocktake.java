package shop;

import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;
import quorate.java.KvStore;
import quorate.java.SharedMap;
import quorate.java.SharedValue;
import quorate.spring.QuorateCodecs;
import quorate.spring.QuorateScheduled;

/** A recurring job that runs on one instance per tick. */
@RestController
class Stocktake {
    record Report(long runs, long items) {}

    private final SharedMap<Product> products;
    private final SharedValue<Report> report;

    Stocktake(KvStore store, QuorateCodecs codecs, SharedMap<Product> products) {
        this.products = products;
        this.report = store.value("report", codecs.of(Report.class), new Report(0, 0));
    }

    @QuorateScheduled(name = "stocktake", every = "${shop.stocktake-period}")
    void count() {
        long items = products.values().stream().mapToLong(Product::stock).sum();
        report.update(last -> new Report(last.runs() + 1, items));
    }

    @GetMapping("/report")
    Report report() {
        return report.get();
    }
}
