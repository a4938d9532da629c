package shop;

import java.io.IOException;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import org.springframework.context.annotation.Primary;

/** Counts the calls for each order, and lets a test make them fail or hang. */
@Primary
class FaultyCarrier extends Carrier {
    interface Fault {
        /** {@code call} counts from 1. */
        void inject(int call) throws IOException, InterruptedException;
    }

    private final Map<String, Fault> faults = new ConcurrentHashMap<>();
    private final Map<String, Integer> calls = new ConcurrentHashMap<>();

    void before(String orderId, Fault fault) {
        faults.put(orderId, fault);
    }

    int calls(String orderId) {
        return calls.getOrDefault(orderId, 0);
    }

    @Override
    String book(String orderId) throws IOException, InterruptedException {
        faults.getOrDefault(orderId, call -> {}).inject(calls.merge(orderId, 1, Integer::sum));
        return super.book(orderId);
    }
}
