package quorate.java;

import clojure.lang.ExceptionInfo;
import java.time.Duration;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/** Clojure's lock, failing with {@link QuorateException}. */
class ClusterLock implements Lock {
    final Lock inner;

    ClusterLock(Lock inner) {
        this.inner = inner;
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
}
