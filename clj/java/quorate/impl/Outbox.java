package quorate.impl;

import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.util.Arrays;

/**
 * Buffers the small entries that one thread submits during a series of callbacks, and passes them to the engine in
 * bundles (bundle.rs). This saves a native call, an allocation and three locks per entry.
 *
 * <p>A held entry must be refused like any other. So an invalid entry is never held, and entries are held only while
 * the engine has ample room. Every other submission calls {@link #end} first, so it can neither overtake them nor use
 * up that room. If the engine still refuses a bundle, as it does after closing, each callback receives that error.
 */
public final class Outbox {
    /** The {@code first} byte of an entry that has none. */
    public static final int NO_FIRST = -1;

    private static final int ENTRIES_MAX = 256;
    /** Larger entries are submitted individually: few would fit in a bundle, which costs an extra copy. */
    private static final int ENTRY_BYTES_MAX = 1024;

    private static final int COUNT_BYTES = 4;
    private static final int ENTRY_HEADER_BYTES = 4 + 4;

    /** Receives bundles. */
    public interface Engine {
        /**
         * Submits {@code bundle}, which is valid only during the call, and ensures that every waiter is answered even
         * on failure. Returns whether there is room for another bundle. Must not block.
         */
        boolean submit(byte[] bundle, Object[] waiters);
    }

    /** The thread whose entries are held. Null only while none are held or on their way. */
    private volatile Thread owner;
    /** This field and the following ones are guarded by {@code this}. */
    private Engine engine;

    private final ByteBuffer bundle =
            ByteBuffer.allocate(Limits.BUNDLE_BYTES_MAX).order(ByteOrder.LITTLE_ENDIAN).position(COUNT_BYTES);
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
     * Buffers an entry made of the byte {@code first} and a copy of {@code rest}. Returns false if the caller must
     * submit it directly.
     */
    public boolean hold(int first, byte[] rest, long timeoutMs, Object waiter) {
        return owner == Thread.currentThread()
                && rest.length <= ENTRY_BYTES_MAX
                && 0 <= timeoutMs
                && timeoutMs <= Limits.TIMEOUT_MS_MAX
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

    /** Submits the held entries. Thread-safe. */
    public synchronized void flush() {
        if (count > 0) {
            send();
        }
    }

    /** Submits the held entries and stops buffering until {@link #begin}. Thread-safe. */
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
