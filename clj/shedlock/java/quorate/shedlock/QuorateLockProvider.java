package quorate.shedlock;

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executor;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import net.javacrumbs.shedlock.support.LockException;
import net.javacrumbs.shedlock.support.Utils;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import quorate.java.KvStore;
import quorate.java.PutOption;
import quorate.java.QuorateException;
import quorate.java.QuorateException.Reason;
import quorate.java.Txn;
import quorate.java.Written;

/**
 * Keeps ShedLock's locks in Quorate. Thread-safe.
 *
 * <p>A held lock is a key with a TTL, whose value identifies one acquisition. The cluster measures the TTL, so the
 * instances' clocks need not agree, and a name that is never used again leaves nothing behind. Unlocking and extending
 * compare the value, so they never affect a later holder.
 */
public final class QuorateLockProvider implements ExtensibleLockProvider, AutoCloseable {
    /** The start of each lock's key, unless another is given. */
    public static final String DEFAULT_KEY_PREFIX = "shedlock/";

    // SLF4J, like ShedLock. Spring Boot disconnects java.util.logging before it closes this provider.
    private static final Logger LOG = LoggerFactory.getLogger(QuorateLockProvider.class);
    private static final Duration SHORTEST_TTL = Duration.ofMillis(1);
    private static final Executor AFTER_A_PAUSE = CompletableFuture.delayedExecutor(1, TimeUnit.SECONDS);
    private static final int MAX_PENDING_RELEASES = 1024;

    private final KvStore store;
    private final String keyPrefix;
    private final Semaphore pendingReleases = new Semaphore(MAX_PENDING_RELEASES);
    private final Duration gracePeriod;

    /** The acquisitions that {@link #close} waits for, by the identity of their owner. */
    private final Map<byte[], Hold> holds = new ConcurrentHashMap<>();

    private volatile boolean closed;

    private record Hold(String key, Duration atMost, long since, Thread taker) {
        boolean isOver() {
            return left(atMost, since).isNegative();
        }

        /** Such a task waits for the shutdown hooks, and never unlocks. */
        boolean isExiting() {
            return Arrays.stream(taker.getStackTrace())
                    .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime")
                            && frame.getMethodName().equals("exit"));
        }
    }

    /**
     * Creates a provider with the {@link #DEFAULT_KEY_PREFIX}.
     *
     * @param store a client or a server, which the caller closes
     */
    public QuorateLockProvider(KvStore store) {
        this(store, DEFAULT_KEY_PREFIX);
    }

    /**
     * Creates a provider with its own keys, for applications that share a cluster.
     *
     * @param store a client or a server, which the caller closes
     * @param keyPrefix put before the name of each lock
     */
    public QuorateLockProvider(KvStore store, String keyPrefix) {
        this(store, keyPrefix, Duration.ofSeconds(5));
    }

    /**
     * Creates a provider with its own keys and grace period.
     *
     * @param store a client or a server, which the caller closes
     * @param keyPrefix put before the name of each lock
     * @param gracePeriod how long {@link #close} waits; five seconds with the other constructors
     */
    public QuorateLockProvider(KvStore store, String keyPrefix, Duration gracePeriod) {
        this.gracePeriod = Objects.requireNonNull(gracePeriod, "gracePeriod");
        this.store = Objects.requireNonNull(store, "store");
        this.keyPrefix = Objects.requireNonNull(keyPrefix, "keyPrefix");
    }

    /**
     * Acquires a lock if it is free.
     *
     * @param configuration the lock's name and durations
     * @return empty if the lock is held, or this provider is closed
     * @throws LockException if the cluster refuses, or does not answer within the store's command timeout. Should the
     *     request take effect after all, the lock is released in the background
     */
    @Override
    public Optional<SimpleLock> lock(LockConfiguration configuration) {
        String key = keyPrefix + configuration.getName();
        byte[] owner = (Utils.getHostname() + " " + UUID.randomUUID()).getBytes(StandardCharsets.UTF_8);
        long sent = System.nanoTime();
        holds.values().removeIf(Hold::isOver);
        // Registered first, so that close either waits for this acquisition or prevents it.
        holds.put(owner, new Hold(key, configuration.getLockAtMostFor(), sent, Thread.currentThread()));
        Optional<SimpleLock> lock = Optional.empty();
        try {
            lock = closed ? lock : acquire(configuration, key, owner, sent);
            return lock;
        } finally {
            if (lock.isEmpty()) {
                holds.remove(owner);
            }
        }
    }

    /**
     * Stops acquiring locks, and waits for the grace period at most until the held ones are unlocked. Call it before
     * closing the store, after which a lock can only expire.
     */
    @Override
    public void close() {
        closed = true;
        long began = System.nanoTime();
        boolean interrupted = false;
        while (!heldKeys().isEmpty()) {
            if (left(gracePeriod, began).isNegative()) {
                LOG.warn("The locks {} are still held, and are left to expire.", heldKeys());
                break;
            }
            LockSupport.parkNanos(TimeUnit.MILLISECONDS.toNanos(20));
            interrupted |= Thread.interrupted();
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private List<String> heldKeys() {
        return holds.values().stream().filter(hold -> !hold.isOver() && !hold.isExiting()).map(Hold::key).toList();
    }

    private Optional<SimpleLock> acquire(LockConfiguration configuration, String key, byte[] owner, long sent) {
        try {
            Written written = await(store.put(key, owner, PutOption.ifAbsent(), ttl(configuration.getLockAtMostFor())));
            return written.succeeded()
                    ? Optional.of(new HeldLock(configuration, key, owner, sent, Thread.currentThread()))
                    : Optional.empty();
        } catch (QuorateException failure) {
            if (failure.reason() == Reason.COMMAND_TIMEOUT) {
                // Otherwise a lock that nobody knows of could stop the task everywhere for all of lockAtMostFor.
                new Release(key, owner, Duration.ZERO, sent).retryInBackground();
            }
            throw failed("acquire", key, failure);
        }
    }

    private static PutOption ttl(Duration time) {
        return PutOption.expiresAfter(time.compareTo(SHORTEST_TTL) < 0 ? SHORTEST_TTL : time);
    }

    /** What is left of {@code time}, counted from a value of {@link System#nanoTime}. */
    private static Duration left(Duration time, long since) {
        return time.minusNanos(System.nanoTime() - since);
    }

    /** Ignores interrupts, so that an interrupted task still unlocks. The command timeout bounds the wait. */
    private static Written await(CompletableFuture<Written> write) {
        try {
            return write.join();
        } catch (CompletionException wrapper) {
            throw wrapper.getCause() instanceof QuorateException failure ? failure : wrapper;
        }
    }

    /** A full disk refuses a new TTL, but not the delete that a release is once {@code lockAtLeastFor} has passed. */
    private static boolean isTemporary(Throwable failure) {
        return failure instanceof QuorateException known
                && switch (known.reason()) {
                    case UNAVAILABLE, COMMAND_TIMEOUT, OVERLOADED -> true;
                    case IO -> ":raft/no-space".equals(known.code());
                    default -> false;
                };
    }

    private static LockException failed(String verb, String key, QuorateException cause) {
        return new LockException("Failed to " + verb + " the lock " + key + ". " + cause.getMessage(), cause);
    }

    private final class HeldLock extends AbstractSimpleLock {
        private final String key;
        private final byte[] owner;

        // The TTL began between these two, so each duration is counted from the one that errs on the safe side.
        private final long sent;
        private final long confirmed = System.nanoTime();

        private final Thread taker;

        /** Whether it was unlocked or extended, after which no earlier extension may be sent. */
        private boolean superseded;

        HeldLock(LockConfiguration configuration, String key, byte[] owner, long sent, Thread taker) {
            super(configuration);
            this.key = key;
            this.owner = owner;
            this.sent = sent;
            this.taker = taker;
            holds.put(owner, new Hold(key, configuration.getLockAtMostFor(), sent, taker));
        }

        private synchronized void supersede() {
            superseded = true;
        }

        @Override
        protected void doUnlock() {
            supersede();
            Release release = new Release(key, owner, lockConfiguration.getLockAtLeastFor(), confirmed);
            try {
                if (!await(release.send()).succeeded()) {
                    warnOfLoss();
                }
            } catch (QuorateException failure) {
                if (!isTemporary(failure)) {
                    throw failed("release", key, failure);
                }
                LOG.warn("The lock {} will be released in the background. {}", key, failure.getMessage());
                release.retryInBackground();
            } finally {
                holds.remove(owner);
            }
        }

        @Override
        protected Optional<SimpleLock> doExtend(LockConfiguration extended) {
            if (left(lockConfiguration.getLockAtMostFor(), sent).isNegative()) {
                LOG.warn("The lock {} was not extended, because lockAtMostFor has passed. Another instance may start"
                        + " its task.", key);
                // The key may outlive its time, and ShedLock does not unlock after a failed extension.
                doUnlock();
                return Optional.empty();
            }
            supersede();
            long now = System.nanoTime();
            try {
                if (await(renew(extended.getLockAtMostFor())).succeeded()) {
                    return Optional.of(new HeldLock(extended, key, owner, now, taker));
                }
                warnOfLoss();
                holds.remove(owner);
                return Optional.empty();
            } catch (QuorateException failure) {
                if (!isTemporary(failure)) {
                    logFailedExtension(failure);
                    // The owner is unchanged, so this lock can still be unlocked.
                    throw failed("extend", key, failure);
                }
                // After an exception or an empty result, KeepAliveLockProvider would never extend the lock again.
                LOG.warn("The lock {} will be extended in the background. {}", key, failure.getMessage());
                HeldLock kept = new HeldLock(extended, key, owner, now, taker);
                kept.extendInBackground();
                return Optional.of(kept);
            }
        }

        private CompletableFuture<Written> renew(Duration time) {
            return store.transact(new Txn().ifValue(key, owner).put(key, owner, ttl(time)));
        }

        /** Null if this lock no longer needs it. It is sent under the monitor, so that it precedes the release. */
        private synchronized CompletableFuture<Written> renewIfNeeded() {
            Duration rest = left(lockConfiguration.getLockAtMostFor(), sent);
            return superseded || rest.isNegative() ? CompletableFuture.completedFuture(null) : renew(rest);
        }

        private void extendInBackground() {
            CompletableFuture.supplyAsync(this::renewIfNeeded, AFTER_A_PAUSE)
                    .thenCompose(sending -> sending)
                    .whenComplete((written, failure) -> {
                        if (failure != null && isTemporary(failure.getCause())) {
                            extendInBackground();
                        } else if (failure != null) {
                            logFailedExtension(failure);
                        } else if (written != null && !written.succeeded()) {
                            warnOfLoss();
                        }
                    });
        }

        /** KeepAliveLockProvider's executor swallows exceptions. */
        private void logFailedExtension(Throwable failure) {
            LOG.error(
                    "Failed to extend the lock {}. When it expires, another instance can start its task while this one"
                            + " still runs. {}",
                    key,
                    failure.getMessage());
        }

        private void warnOfLoss() {
            LOG.warn(
                    "The lock {} expired or was deleted while its task ran, so another instance may have run the task"
                            + " too. Raise lockAtMostFor if it needs longer.",
                    key);
        }
    }

    /** Ends one acquisition, once {@code atLeast} has passed. It is safe to send any number of times. */
    private final class Release {
        private final String key;
        private final byte[] owner;
        private final Duration atLeast;
        private final long since;

        Release(String key, byte[] owner, Duration atLeast, long since) {
            this.key = key;
            this.owner = owner;
            this.atLeast = atLeast;
            this.since = since;
        }

        CompletableFuture<Written> send() {
            Duration rest = left(atLeast, since);
            Txn ifOurs = new Txn().ifValue(key, owner);
            return store.transact(
                    rest.isNegative() || rest.isZero() ? ifOurs.delete(key) : ifOurs.put(key, owner, ttl(rest)));
        }

        /** Has no deadline, because a TTL does not run down during an outage. */
        void retryInBackground() {
            if (pendingReleases.tryAcquire()) {
                retry();
            } else {
                LOG.warn("Too many releases are pending, so the lock {} is left to expire.", key);
            }
        }

        private void retry() {
            CompletableFuture.supplyAsync(this::send, AFTER_A_PAUSE)
                    .thenCompose(sending -> sending)
                    .whenComplete((written, failure) -> {
                        if (failure != null && isTemporary(failure.getCause())) {
                            retry();
                            return;
                        }
                        pendingReleases.release();
                        if (failure != null) {
                            LOG.warn("The lock {} is left to expire: {}", key, failure.getMessage());
                        }
                    });
        }
    }
}
