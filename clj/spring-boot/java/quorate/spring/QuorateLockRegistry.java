package quorate.spring;

import java.time.Duration;
import java.util.Objects;
import java.util.UUID;
import org.springframework.integration.support.locks.ExpirableLockRegistry;
import quorate.java.FencedLock;
import quorate.java.KvStore;

/**
 * Quorate's {@link FencedLock}s as a lock registry for Spring Integration. A lock lasts as long as its holder's
 * session, so it has no TTL to choose or renew. Only held locks take space.
 *
 * <p>A lock that is unlocked inside one of Spring's transactions is released when that has completed. If it is lost
 * before the commit, the transaction is rolled back.
 */
public final class QuorateLockRegistry implements ExpirableLockRegistry<FencedLock>, AutoCloseable {
    private final KvStore store;
    private final String prefix;
    private final Duration gracePeriod;
    private final HeldLocks held = new HeldLocks();

    /**
     * Creates a registry.
     *
     * @param store a client or a server, which the caller closes
     * @param prefix put before each key to name its lock; may be empty
     * @param gracePeriod how long {@link #close} waits
     */
    public QuorateLockRegistry(KvStore store, String prefix, Duration gracePeriod) {
        this.store = Objects.requireNonNull(store, "store");
        this.prefix = Objects.requireNonNull(prefix, "prefix");
        this.gracePeriod = Objects.requireNonNull(gracePeriod, "gracePeriod");
    }

    /**
     * Returns the lock for a key. All objects for the same key are interchangeable.
     *
     * @param key a string, number, UUID or enum constant; only its text counts
     * @return a reentrant lock, whose {@code unlock} throws if it was lost
     * @throws IllegalArgumentException for other keys, whose text might differ between instances
     */
    @Override
    public FencedLock obtain(Object key) {
        Objects.requireNonNull(key, "key");
        if (!(key instanceof CharSequence || key instanceof Number || key instanceof UUID || key instanceof Enum)) {
            throw new IllegalArgumentException("A lock key must be a string, number, UUID or enum constant, not a "
                    + key.getClass().getName() + ". Pass its id instead.");
        }
        return held.track(prefix + key, store.fencedLock(prefix + key));
    }

    /**
     * Does nothing, because an unused lock takes no space here or in the cluster.
     *
     * @param age ignored
     */
    @Override
    public void expireUnusedOlderThan(long age) {}

    /**
     * Waits for the grace period at most until other threads have unlocked, and logs a warning if they have not. From
     * now on, locking throws {@link IllegalStateException} on a thread that holds no lock. The store stays open.
     */
    @Override
    public void close() {
        held.close(gracePeriod);
    }
}
