package shop;

import org.springframework.web.bind.annotation.PostMapping;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RestController;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.java.SharedMap;
import quorate.spring.QuorateCodecs;
import quorate.spring.QuorateListener;

/** Accepts deliveries at once, and books them in the background. */
@RestController
class Deliveries {
    private final KvStore store;
    private final SharedMap<Product> products;
    private final JobQueue<Delivery> queue;

    Deliveries(KvStore store, QuorateCodecs codecs, SharedMap<Product> products) {
        this.store = store;
        this.products = products;
        this.queue = store.queue("deliveries", codecs.of(Delivery.class), QueueOption.limit(100_000));
    }

    @PostMapping("/deliveries")
    void accept(@RequestBody Delivery delivery) {
        queue.put(delivery).join();
    }

    /** Acknowledging in the same transaction keeps a crash from booking a delivery twice. */
    @QuorateListener(queue = "deliveries", timeout = "1m", skipUndecodableFor = "1h",
            attempts = "${shop.attempts}", maxBackoff = "${shop.max-backoff}")
    void book(Delivery delivery, Job<?> job) {
        String id = delivery.productId();
        store.atomically(() -> {
            products.put(id, products.getOrDefault(id, Product.named(id)).plus(delivery.pieces()));
            return job.done();
        });
    }
}
