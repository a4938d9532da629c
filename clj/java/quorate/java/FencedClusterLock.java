package quorate.java;

import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/** Clojure's lock, failing with {@link QuorateException}. */
final class FencedClusterLock implements FencedLock {
    private static final IFn CURRENT_GRANT = Clj.function("quorate.locks", "current-grant");
    private static final IFn HELD = Clj.function("quorate.locks", "held?");
    private static final IFn HOLD_COUNT = Clj.function("quorate.locks", "hold-count");
    private static final IFn LOCKED = Clj.function("quorate.impl.locks.java-lock", "locked?");
    private static final IFn TOKEN = Clj.function("quorate.impl.locks.java-lock", "token");

    private final Lock inner;
    private final Object store;
    private final Object name;

    FencedClusterLock(Lock inner, Object store, Object name) {
        this.inner = inner;
        this.store = store;
        this.name = name;
    }

    @Override
    public void lock() {
        Clj.call(Executors.callable(inner::lock));
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        try {
            inner.lockInterruptibly();
        } catch (ExceptionInfo failure) {
            throw QuorateException.of(failure);
        }
    }

    @Override
    public boolean tryLock() {
        return Clj.call(inner::tryLock);
    }

    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        try {
            return inner.tryLock(
                    time <= 0 ? 0 : Args.millis(Duration.ofNanos(unit.toNanos(time))), TimeUnit.MILLISECONDS);
        } catch (ExceptionInfo failure) {
            throw QuorateException.of(failure);
        }
    }

    @Override
    public void unlock() {
        Clj.call(Executors.callable(inner::unlock));
    }

    @Override
    public Condition newCondition() {
        return inner.newCondition();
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
