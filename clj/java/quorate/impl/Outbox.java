package quorate.impl;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;

/**
 * Holds the small entries that one thread submits during a series of callbacks, and passes them to the engine in bundles (bundle.rs). One by
 * one, each costs a native call, an allocation and three locks, and a cluster takes 0.91 and 0.89 times the entries with 256 and 1,024 in
 * flight (two clusters of {@code bench.node} in turns).
 *
 * <p>Submitters must not notice. So entries are held only while the engine has ample room, since a full one refuses by an exception. And every
 * other submission calls {@link #end} first, so that it neither overtakes them nor uses up that room.
 */
public final class Outbox {
    /** The {@code first} byte of an entry that has none. */
    public static final int NO_FIRST = -1;

    /** As in limits.rs. */
    private static final int BUNDLE_BYTES_MAX = 16 << 10;
    private static final long TIMEOUT_MAX_MS = 24 * 3600 * 1000;
    private static final int ENTRIES_MAX = 256;
    /** Larger entries go alone: few would fit into a bundle, which copies them once more. */
    private static final int ENTRY_BYTES_MAX = 1024;
    private static final int COUNT_BYTES = 4;
    private static final int ENTRY_HEADER_BYTES = 4 + 4;

    /** Where bundles go. */
    public interface Engine {
        /**
         * Submits {@code bundle}, which is valid during the call, and sees to an answer for each of its {@code waiters}, also if that fails.
         * Returns whether there is room for another bundle. Must not block.
         */
        boolean submit(byte[] bundle, Object[] waiters);
    }

    /** The thread whose entries are held. Null only while none are held or on their way. */
    private volatile Thread owner;
    /** This field and the following ones are guarded by {@code this}. */
    private Engine engine;
    private final ByteBuffer bundle = ByteBuffer.allocate(BUNDLE_BYTES_MAX).order(ByteOrder.LITTLE_ENDIAN).position(COUNT_BYTES);
    private final Object[] waiters = new Object[ENTRIES_MAX];
    private int count;
    /** Whether the engine has said, since {@link #begin}, that it has room. */
    private boolean room;

    /** From now on, holds the entries of this thread for {@code to}. */
    public synchronized void begin(Engine to) {
        flush();
        engine = to;
        room = false;
        owner = Thread.currentThread();
    }

    /**
     * Holds the entry of the byte {@code first} and a copy of {@code rest}. Returns false if it does not: then the caller submits the entry
     * by itself.
     */
    public boolean hold(int first, byte[] rest, long timeoutMs, Object waiter) {
        return owner == Thread.currentThread() && rest.length <= ENTRY_BYTES_MAX && timeoutMs <= TIMEOUT_MAX_MS
                && add(first, rest, (int) timeoutMs, waiter);
    }

    private synchronized boolean add(int first, byte[] rest, int timeoutMs, Object waiter) {
        int length = first == NO_FIRST ? rest.length : rest.length + 1;
        if (owner != Thread.currentThread()) {
            return false;
        }
        if (!room || count == ENTRIES_MAX || bundle.remaining() < ENTRY_HEADER_BYTES + length) {
            send();
            if (!room) {
                return false;
            }
        }
        bundle.putInt(timeoutMs).putInt(length);
        if (first != NO_FIRST) {
            bundle.put((byte) first);
        }
        bundle.put(rest);
        waiters[count++] = waiter;
        return true;
    }

    /** Submits what is held. For any thread. */
    public synchronized void flush() {
        if (count > 0) {
            send();
        }
    }

    /** Submits what is held, and holds nothing more until {@link #begin}. For any thread. */
    public void end() {
        if (owner != null) {
            synchronized (this) {
                flush();
                owner = null;
            }
        }
    }

    private void send() {
        byte[] all = bundle.putInt(0, count).array();
        byte[] bytes = bundle.position() > all.length / 2 ? all : Arrays.copyOf(all, bundle.position());
        Object[] sent = Arrays.copyOf(waiters, count);
        Arrays.fill(waiters, 0, count, null);
        count = 0;
        bundle.position(COUNT_BYTES);
        room = engine.submit(bytes, sent);
    }
}
