package quorate.spring;

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Condition;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import quorate.impl.Scope;
import quorate.java.FencedLock;
import quorate.java.Grant;

/**
 * Knows which threads hold a registry's locks, so that shutdown can wait for them. A lock that is unlocked in a
 * transaction is kept until that has ended, or its next holder would read the rows from before the commit.
 */
final class HeldLocks {
    private static final Log LOG = LogFactory.getLog(HeldLocks.class);

    private final Map<Thread, Integer> holds = new HashMap<>();

    private final Map<Holder, Hold> byHolder = new ConcurrentHashMap<>();
    private boolean closed;

    private record Holder(Thread thread, String name) {}

    /** Only the holder's thread uses it. */
    private static final class Hold {
        /** What the thread has written under the lock. The lock itself would report a failure only after the commit. */
        final Scope writes = Scope.open(null, () -> false);

        /** How often it has locked through the registry, and how many of its unlocks wait for a transaction. */
        int count;

        int deferred;

        void checkWrites() {
            boolean interrupted = false;
            try {
                while (true) {
                    try {
                        if (writes.await() instanceof Throwable failure) {
                            throw new IllegalStateException("The transaction is rolled back, because a write that it"
                                    + " began under a lock has failed. " + failure.getMessage(), failure);
                        }
                        return;
                    } catch (InterruptedException interrupt) {
                        interrupted = true;
                    }
                }
            } finally {
                if (interrupted) {
                    Thread.currentThread().interrupt();
                }
            }
        }
    }

    FencedLock track(String name, FencedLock lock) {
        return new Tracked(name, lock);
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
        private final String name;
        private final FencedLock lock;

        Tracked(String name, FencedLock lock) {
            this.name = name;
            this.lock = lock;
        }

        private Holder holder() {
            return new Holder(Thread.currentThread(), name);
        }

        private long acquired(long fence) {
            if (fence == INVALID_FENCE) {
                return fence;
            }
            if (!enter()) {
                lock.unlock();
                throw new IllegalStateException("The lock registry is closed.");
            }
            byHolder.computeIfAbsent(holder(), _ -> new Hold()).count++;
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
            Hold hold = byHolder.get(holder());
            if (hold == null) {
                // The thread has not locked it, or not through this registry.
                lock.unlock();
                return;
            }
            if (getHoldCount() == 0) {
                throw new IllegalMonitorStateException("This thread does not hold the lock " + name + ".");
            }
            TransactionScope transaction = TransactionScope.ofThisThread();
            if (transaction == null) {
                release(hold);
                return;
            }
            hold.deferred++;
            transaction.defer(new TransactionScope.Unlock() {
                @Override
                public void check() {
                    hold.checkWrites();
                    lock.getFence();
                }

                @Override
                public void run() {
                    hold.deferred--;
                    release(hold);
                }
            });
            // Like any unlock, this one throws after a loss.
            lock.getFence();
        }

        private void release(Hold hold) {
            try {
                lock.unlock();
            } finally {
                if (--hold.count == 0) {
                    byHolder.remove(holder());
                    hold.writes.close();
                }
                leave();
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
            return getHoldCount() > 0 && lock.isLockedByCurrentThread();
        }

        @Override
        public int getHoldCount() {
            return lock.getHoldCount() - (byHolder.get(holder()) instanceof Hold hold ? hold.deferred : 0);
        }
    }
}
