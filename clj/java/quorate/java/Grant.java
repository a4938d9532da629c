package quorate.java;

import clojure.lang.IFn;
import java.util.concurrent.CompletableFuture;

/**
 * A held lock, which any thread may close. See {@link KvStore#acquire}.
 *
 * <p>A process can lose a lock at any time, for example during a long pause. Fence writes with
 * {@link PutOption#whileHeld} or {@link Txn#whileHeld}, and pass the {@link #token fencing token} to external systems.
 * A loss is logged, and reported to {@link ServerOptions#onError} as {@link QuorateException.Reason#LOST}.
 */
public final class Grant implements AutoCloseable {
    private static final IFn HELD = Clj.function("quorate.locks", "held?");
    private static final IFn RELEASE = Clj.function("quorate.locks", "release!");

    private final Object inner;

    Grant(Object inner) {
        this.inner = inner;
    }

    Object inner() {
        return inner;
    }

    /**
     * Returns the fencing token, which increases with each holder. A resource that rejects tokens below the highest it
     * has seen is safe from stale holders.
     *
     * @return the token
     */
    public long token() {
        return Clj.number(inner, "token");
    }

    /**
     * Tests whether the lock is certainly still held. The result may turn false early, and then stays false.
     *
     * @return false after at most ten seconds without contact with the cluster
     */
    public boolean held() {
        return (boolean) Clj.call(() -> HELD.invoke(inner));
    }

    /**
     * Releases the lock without blocking.
     *
     * @return whether it was still held, once the release is committed
     */
    public CompletableFuture<Boolean> release() {
        return Clj.then(() -> RELEASE.invoke(inner), (Boolean held) -> held);
    }

    /** Releases the lock without waiting. To know when others can find it free, wait for {@link #release}. */
    @Override
    public void close() {
        Clj.close(inner);
    }
}
