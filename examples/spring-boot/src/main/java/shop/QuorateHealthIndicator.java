package shop;

import java.util.Objects;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.stereotype.Component;
import quorate.java.KvStore;
import quorate.java.Status;

/** Reports whether this instance is in contact with a quorum. It never blocks. */
@Component
class QuorateHealthIndicator implements HealthIndicator {
    private final KvStore store;

    QuorateHealthIndicator(KvStore store) {
        this.store = store;
    }

    @Override
    public Health health() {
        Status status = store.status();
        if (status.leader() == null) {
            String problem = Objects.requireNonNullElse(status.problem(), "The cluster has no leader.");
            return Health.down().withDetail("problem", problem).build();
        }
        return Health.up().withDetail("leader", status.leader()).build();
    }
}
