package quorate.java;

import java.time.Duration;
import java.time.Instant;
import java.util.Optional;

/**
 * When a key will be deleted. At most one component is set. See {@link KvStore#ttl}.
 *
 * @param remaining what is left of its TTL
 * @param at its wall-clock deadline
 * @param ephemeral whether it ends with its writer's session
 */
public record Expiry(Optional<Duration> remaining, Optional<Instant> at, boolean ephemeral) {
    static Expiry of(Object expiry) {
        return new Expiry(
                Clj.duration(expiry, "ttl-ms"),
                Optional.ofNullable(Clj.get(expiry, "expires-at")),
                Boolean.TRUE.equals(Clj.get(expiry, "ephemeral?")));
    }

    /**
     * Tests whether the key never expires.
     *
     * @return true if no component is set
     */
    public boolean permanent() {
        return remaining.isEmpty() && at.isEmpty() && !ephemeral;
    }
}
