package quorate.spring;

import io.micrometer.core.instrument.Gauge;
import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Tag;
import io.micrometer.core.instrument.Tags;
import io.micrometer.core.instrument.Timer;
import io.micrometer.core.instrument.binder.MeterBinder;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import quorate.java.KvStore;
import quorate.java.QuorateException.Reason;
import quorate.java.Registration;
import quorate.java.Request;
import quorate.java.Status;

/**
 * Publishes a store's metrics to Micrometer: the timer {@code quorate.requests}, whose tags {@code kind} and
 * {@code error} have a fixed set of values, and the gauge {@code quorate.connected}.
 */
public final class QuorateMetrics implements MeterBinder, AutoCloseable {
    private record Series(Request.Kind kind, Optional<Reason> failure) {}

    private final KvStore store;
    private final Tags tags;
    private final List<Registration> listeners = new CopyOnWriteArrayList<>();

    /**
     * Creates a binder.
     *
     * @param store a client or a server
     * @param tags added to each meter, to tell several stores apart
     */
    public QuorateMetrics(KvStore store, Tag... tags) {
        this.store = Objects.requireNonNull(store, "store");
        this.tags = Tags.of(tags);
    }

    @Override
    public void bindTo(MeterRegistry registry) {
        Gauge.builder("quorate.connected", store, QuorateMetrics::connected)
                .description("1 while this instance is in contact with a quorum")
                .tags(tags)
                .register(registry);
        // A mock of the store has neither a cluster nor a status.
        if (store.cluster() == null) {
            return;
        }
        Map<Series, Timer> timers = new ConcurrentHashMap<>();
        listeners.add(store.cluster().observeRequests(request -> {
            Series series = new Series(request.kind(), request.failure());
            timers.computeIfAbsent(series, absent -> timer(registry, absent)).record(request.latency());
        }));
    }

    private static double connected(KvStore store) {
        Status status = store.status();
        return status == null || status.leader() == null ? 0 : 1;
    }

    private Timer timer(MeterRegistry registry, Series series) {
        return Timer.builder("quorate.requests")
                .description("Requests to the Quorate cluster")
                .tags(tags)
                .tag("kind", tagValue(series.kind()))
                .tag("error", series.failure().map(QuorateMetrics::tagValue).orElse("none"))
                .register(registry);
    }

    private static String tagValue(Enum<?> constant) {
        return constant.name().toLowerCase(Locale.ROOT);
    }

    /** Stops timing requests. */
    @Override
    public void close() {
        listeners.forEach(Registration::close);
        listeners.clear();
    }
}
