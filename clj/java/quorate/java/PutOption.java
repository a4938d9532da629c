package quorate.java;

import java.time.Duration;
import java.time.Instant;

/** A condition or expiry for a write. */
public final class PutOption extends Option {
    private PutOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /** Rejects the options that make no sense for a delete. */
    static void refuseExpiry(PutOption[] options) {
        refuse(options, "a delete has no lifetime", "expiresAfter", "expiresAt", "whileOpen", "keepTtl");
    }

    /**
     * Requires the key to be absent.
     *
     * @return the option
     */
    public static PutOption ifAbsent() {
        return new PutOption("ifAbsent", "if-absent?", true);
    }

    /**
     * Requires the key to exist.
     *
     * @return the option
     */
    public static PutOption ifExists() {
        return new PutOption("ifExists", "if-exists?", true);
    }

    /**
     * Requires the key to be unchanged.
     *
     * @param revision the revision of the {@link Entry} that was read
     * @return the option
     */
    public static PutOption ifRevision(long revision) {
        return new PutOption("ifRevision", "if-revision", Args.revision(revision));
    }

    /**
     * Fences the write: it fails with {@link QuorateException.Reason#LOST} unless the lock is still held.
     *
     * @param grant the lock, see {@link KvStore#acquire}
     * @return the option
     */
    public static PutOption whileHeld(Grant grant) {
        Args.given(grant, "grant");
        return new PutOption("whileHeld", "while", grant.inner());
    }

    /**
     * Gives the key a TTL. Expiry is usually less than 50 ms late.
     *
     * @param ttl must be positive
     * @return the option
     */
    public static PutOption expiresAfter(Duration ttl) {
        Args.given(ttl, "ttl");
        return new PutOption("expiresAfter", "ttl-ms", Args.positiveMillis(ttl));
    }

    /**
     * Makes the key ephemeral: it is deleted when this store closes or its session times out.
     *
     * @return the option
     */
    public static PutOption whileOpen() {
        return new PutOption("whileOpen", "while-alive?", true);
    }

    /**
     * Deletes the key at a wall-clock time. Unlike a TTL, an outage does not postpone it.
     *
     * @param time compared with the leader's clock
     * @return the option
     */
    public static PutOption expiresAt(Instant time) {
        Args.given(time, "time");
        return new PutOption("expiresAt", "expires-at", time);
    }

    /**
     * Keeps the expiry of an existing key, which a put otherwise replaces. The other expiry options then apply only to
     * a new key.
     *
     * @return the option
     */
    public static PutOption keepTtl() {
        return new PutOption("keepTtl", "keep-ttl?", true);
    }
}
