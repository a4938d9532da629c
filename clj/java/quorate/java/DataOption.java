package quorate.java;

import java.time.Duration;
import java.time.Instant;

/** An option of a shared value, map or set. */
public final class DataOption extends Option {
    private DataOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Gives each entry a TTL, counted from its last write. Expiry is usually less than 50 ms late.
     *
     * @param ttl must be positive
     * @return the option
     */
    public static DataOption expiresAfter(Duration ttl) {
        Args.given(ttl, "ttl");
        return new DataOption("expiresAfter", "ttl-ms", Args.positiveMillis(ttl));
    }

    /**
     * Makes entries ephemeral: each is deleted when its writer closes the store or its session times out.
     *
     * @return the option
     */
    public static DataOption whileOpen() {
        return new DataOption("whileOpen", "while-alive?", true);
    }

    /**
     * Sets the timeout for writes.
     *
     * @param time must be positive; defaults to {@code default-command-timeout}
     * @return the option
     */
    public static DataOption timeout(Duration time) {
        Args.given(time, "time");
        return new DataOption("timeout", "timeout-ms", Args.requestMillis(time));
    }

    /**
     * Deletes the entry at a wall-clock time. Unlike a TTL, an outage does not postpone it.
     *
     * @param time compared with the leader's clock
     * @return the option
     */
    public static DataOption expiresAt(Instant time) {
        Args.given(time, "time");
        return new DataOption("expiresAt", "expires-at", time);
    }

    /**
     * Keeps the expiry of an existing entry, even on {@code put} and {@code set}. The other expiry options then apply
     * only to a new entry.
     *
     * @return the option
     */
    public static DataOption keepTtl() {
        return new DataOption("keepTtl", "keep-ttl?", true);
    }
}
