package quorate.java;

import clojure.lang.IFn;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;

/** Clojure's fenced lock, failing with {@link QuorateException}. */
final class FencedClusterLock extends ClusterLock implements FencedLock {
    private static final IFn CURRENT_GRANT = Clj.function("quorate.locks", "current-grant");
    private static final IFn HELD = Clj.function("quorate.locks", "held?");
    private static final IFn HOLD_COUNT = Clj.function("quorate.locks", "hold-count");
    private static final IFn LOCKED = Clj.function("quorate.impl.locks.java-lock", "locked?");
    private static final IFn TOKEN = Clj.function("quorate.impl.locks.java-lock", "token");

    private final Object store;
    private final Object name;

    FencedClusterLock(Lock inner, Object store, Object name) {
        super(inner);
        this.store = store;
        this.name = name;
    }

    /** Unlike {@link #getFence}, this cannot throw and leave the caller with a hold that it does not know of. */
    private long token() {
        return (long) TOKEN.invoke(inner);
    }

    @Override
    public long lockAndGetFence() {
        lock();
        return token();
    }

    @Override
    public long tryLockAndGetFence() {
        return tryLock() ? token() : INVALID_FENCE;
    }

    @Override
    public long tryLockAndGetFence(long time, TimeUnit unit) throws InterruptedException {
        return tryLock(time, unit) ? token() : INVALID_FENCE;
    }

    @Override
    public long getFence() {
        return getGrant().token();
    }

    @Override
    public Grant getGrant() {
        return new Grant(Clj.call(() -> CURRENT_GRANT.invoke(inner)));
    }

    @Override
    public boolean isLocked() {
        return (boolean) Clj.call(() -> LOCKED.invoke(store, name));
    }

    @Override
    public boolean isLockedByCurrentThread() {
        return (boolean) Clj.call(() -> HELD.invoke(inner));
    }

    @Override
    public int getHoldCount() {
        return ((Number) HOLD_COUNT.invoke(inner)).intValue();
    }
}
