package quorate.spring;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import quorate.java.FencedLock;
import quorate.java.Grant;

/** Knows which threads hold a registry's locks, so that shutdown can wait for them. */
final class HeldLocks {
    private static final Log LOG = LogFactory.getLog(HeldLocks.class);

    private final Map<Thread, Integer> holds = new HashMap<>();
    private boolean closed;

    FencedLock track(FencedLock lock) {
        return new Tracked(lock);
    }

    /** After closing, only a thread that is being waited for may lock again. */
    private synchronized boolean enter() {
        if (closed && !holds.containsKey(Thread.currentThread())) {
            return false;
        }
        holds.merge(Thread.currentThread(), 1, Integer::sum);
        return true;
    }

    private synchronized void leave() {
        holds.computeIfPresent(Thread.currentThread(), (thread, count) -> count == 1 ? null : count - 1);
        notifyAll();
    }

    private List<String> otherHolders() {
        return holds.keySet().stream()
                .filter(thread -> thread != Thread.currentThread() && thread.isAlive())
                .filter(thread -> !Threads.isInSystemExit(thread))
                .map(Thread::getName)
                .toList();
    }

    synchronized void close(Duration gracePeriod) {
        closed = true;
        long began = System.nanoTime();
        // Shutdown may run on an interrupted thread, which is no reason to release a lock early.
        boolean interrupted = false;
        while (!otherHolders().isEmpty()) {
            if (gracePeriod.minusNanos(System.nanoTime() - began).isNegative()) {
                LOG.warn("The threads " + otherHolders() + " still hold locks, and lose them when the store closes."
                        + " To wait longer, raise quorate.locks.grace-period.");
                break;
            }
            try {
                wait(100);
            } catch (InterruptedException interrupt) {
                interrupted = true;
            }
        }
        if (interrupted) {
            Thread.currentThread().interrupt();
        }
    }

    private final class Tracked implements FencedLock {
        private final FencedLock lock;

        Tracked(FencedLock lock) {
            this.lock = lock;
        }

        private long acquired(long fence) {
            if (fence != INVALID_FENCE && !enter()) {
                lock.unlock();
                throw new IllegalStateException("The lock registry is closed.");
            }
            return fence;
        }

        @Override
        public long lockAndGetFence() {
            return acquired(lock.lockAndGetFence());
        }

        @Override
        public long tryLockAndGetFence() {
            return acquired(lock.tryLockAndGetFence());
        }

        @Override
        public long tryLockAndGetFence(long time, TimeUnit unit) throws InterruptedException {
            return acquired(lock.tryLockAndGetFence(time, unit));
        }

        @Override
        public void lock() {
            lockAndGetFence();
        }

        @Override
        public void lockInterruptibly() throws InterruptedException {
            lock.lockInterruptibly();
            acquired(INVALID_FENCE + 1);
        }

        @Override
        public boolean tryLock() {
            return tryLockAndGetFence() != INVALID_FENCE;
        }

        @Override
        public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
            return tryLockAndGetFence(time, unit) != INVALID_FENCE;
        }

        @Override
        public void unlock() {
            boolean held = lock.getHoldCount() > 0;
            try {
                lock.unlock();
            } finally {
                if (held) {
                    leave();
                }
            }
        }

        @Override
        public Condition newCondition() {
            return lock.newCondition();
        }

        @Override
        public long getFence() {
            return lock.getFence();
        }

        @Override
        public Grant getGrant() {
            return lock.getGrant();
        }

        @Override
        public boolean isLocked() {
            return lock.isLocked();
        }

        @Override
        public boolean isLockedByCurrentThread() {
            return lock.isLockedByCurrentThread();
        }

        @Override
        public int getHoldCount() {
            return lock.getHoldCount();
        }
    }
}
