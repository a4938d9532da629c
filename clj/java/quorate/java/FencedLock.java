package quorate.java;

import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;

/**
 * A fair, reentrant distributed lock with a fencing token, which tells its holder when it has been lost. See
 * {@link KvStore#fencedLock}.
 *
 * <pre>{@code
 * FencedLock lock = store.fencedLock("payroll");
 * long fence = lock.lockAndGetFence();
 * try {
 *     bank.pay(salaries, fence);
 *     store.put("paid", month).join();
 * } finally {
 *     lock.unlock();
 * }
 * }</pre>
 *
 * <p>A process can lose a lock at any time, for example during a long pause. From then on, the thread's writes to the
 * lock's store fail with {@link QuorateException.Reason#LOST}. So do locking it again, asking for its token or grant,
 * and unlocking it, until the thread has unlocked it as often as it locked it. Conditions are not supported.
 */
public interface FencedLock extends Lock {
    /** What {@link #tryLockAndGetFence} returns if it did not get the lock. Every fencing token is greater. */
    long INVALID_FENCE = 0;

    /**
     * Acquires the lock like {@link #lock}.
     *
     * @return the {@link #getFence fencing token}
     */
    long lockAndGetFence();

    /**
     * Acquires the lock like {@link #tryLock()}.
     *
     * @return the {@link #getFence fencing token}, or {@link #INVALID_FENCE}
     */
    long tryLockAndGetFence();

    /**
     * Acquires the lock like {@link #tryLock(long, TimeUnit)}.
     *
     * @param time how long to wait for the lock to become free
     * @param unit the unit of {@code time}
     * @return the {@link #getFence fencing token}, or {@link #INVALID_FENCE}
     * @throws InterruptedException if the thread is interrupted
     */
    long tryLockAndGetFence(long time, TimeUnit unit) throws InterruptedException;

    /**
     * Undoes one acquisition. The last one waits for the writes that this thread began under the lock, releases it,
     * and waits up to a second for the commit, unless the lock is lost or there is no leader.
     *
     * @throws IllegalMonitorStateException if this thread has not locked it
     * @throws QuorateException with {@link QuorateException.Reason#LOST} if the lock may have had another holder in the
     *     meantime, or {@link QuorateException.Reason#SHUTDOWN} if the store is closed; or with the failure of such a
     *     write, if the program has not asked for it. The call still counts
     */
    @Override
    void unlock();

    /**
     * Returns this thread's fencing token. It is greater than those of all earlier holders, and reentering keeps it.
     *
     * @return the token, for an external system that rejects any below the highest it has seen
     * @throws IllegalMonitorStateException if this thread has not locked it
     * @throws QuorateException with {@link QuorateException.Reason#LOST} if the lock is lost
     */
    long getFence();

    /**
     * Returns this thread's grant, which fences the writes and transactions of other threads. Do not close it; call
     * {@link #unlock}.
     *
     * @return the argument for {@link PutOption#whileHeld} or {@link Txn#whileHeld}
     * @throws IllegalMonitorStateException if this thread has not locked it
     * @throws QuorateException with {@link QuorateException.Reason#LOST} if the lock is lost
     */
    Grant getGrant();

    /**
     * Tests whether any thread in the cluster holds the lock or is about to be granted it. Waits for a quorum.
     *
     * @return false if the lock is free
     */
    boolean isLocked();

    /**
     * Tests whether this thread certainly holds the lock, like {@link Grant#held}. Does not contact the cluster.
     *
     * @return false if it has not locked it, or has lost it
     */
    boolean isLockedByCurrentThread();

    /**
     * Counts this thread's acquisitions.
     *
     * @return how often it must still call {@link #unlock}, even after a loss
     */
    int getHoldCount();
}
