package quorate.spring;

import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import quorate.java.KvStore;
import quorate.java.Status;

/**
 * Up if the instance has not failed, is in service, and is in contact with a quorum. It uses only what is known, so
 * never blocks.
 */
record StoreHealth(KvStore store, Watchdog watchdog) implements HealthIndicator {
    @Override
    public Health health() {
        String failure = watchdog.problem();
        Status status = store.status();
        if (status == null) {
            return Health.down().withDetail("problem", "The store is a mock.").build();
        }
        boolean up = status.leader() != null
                && failure == null
                && store.cluster().outOfService().isEmpty();
        Health.Builder health = up ? Health.up() : Health.down();
        health.withDetail("name", status.name());
        health.withDetail("role", status.role().name());
        if (up) {
            health.withDetail("leader", status.leader());
        }
        if (failure != null) {
            health.withDetail("problem", failure);
        } else if (status.problem() != null) {
            health.withDetail("problem", status.problem());
        } else if (!up) {
            boolean closed = status.role() == Status.Role.CLOSED;
            health.withDetail("problem", closed ? "The store is closed." : "No leader is known.");
        }
        return health.build();
    }
}
