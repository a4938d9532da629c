package quorate.impl;

import clojure.lang.IFn;
import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;

/**
 * The numbered items of one task. The working thread claims them one by one; while it works on an item, another thread
 * can take over the remaining ones. Each item is claimed once, and in order.
 */
public final class Items {
    private static final VarHandle NEXT;
    /**
     * The value of {@code next} when there is nothing to take over: the work has ended, or another thread took over.
     */
    static final int NONE = -1;

    static {
        try {
            NEXT = MethodHandles.lookup().findVarHandle(Items.class, "next", int.class);
        } catch (ReflectiveOperationException e) {
            throw new ExceptionInInitializerError(e);
        }
    }

    private IFn work;
    private final boolean whole;
    private final int end;
    private volatile int next;
    /** Whether a runner's own thread does the work. Confined to that thread. */
    boolean onWorker;

    private Items(IFn work, boolean whole, int next, int end) {
        this.work = work;
        this.whole = whole;
        this.next = next;
        this.end = end;
    }

    /** A task of one item, which calls {@code work} without arguments. */
    public static Items one(IFn work) {
        return new Items(work, true, 0, 1);
    }

    /**
     * A task of the items 0 to {@code count} - 1. {@code work} is called with an object of this class, and claims items
     * from it.
     */
    public static Items of(int count, IFn work) {
        return new Items(work, false, 0, count);
    }

    /** An empty task that has ended. */
    static Items none() {
        return new Items(null, true, NONE, 0);
    }

    /** Claims the next item for the caller; returns -1 if there is none, or if another thread took over. */
    public int claim() {
        if (onWorker) {
            // An interrupt that one callback leaves behind must not fail the next.
            Thread.interrupted();
        }
        int item = next;
        return item != NONE && item < end && NEXT.compareAndSet(this, item, item + 1) ? item : NONE;
    }

    /** Works on the remaining items on this thread. */
    public void run() {
        if (!whole) {
            work.invoke(this);
        } else if (claim() != NONE) {
            work.invoke();
        }
    }

    /** The item after the current one; {@link #NONE} if there is nothing to take over. */
    int place() {
        return next;
    }

    /** True if there is no item from {@code place} on. */
    boolean endsAt(int place) {
        return place >= end;
    }

    /** Ends the work. Returns false if another thread took over. */
    boolean finish() {
        int item = next;
        if (item == NONE || !NEXT.compareAndSet(this, item, NONE)) {
            return false;
        }
        // The runner keeps its last task, so this releases the task's data.
        work = null;
        return true;
    }

    /** Takes over the items from {@code place} on, as a new task; null if the work has proceeded meanwhile. */
    Items takeOver(int place) {
        return place != NONE && NEXT.compareAndSet(this, place, NONE) ? new Items(work, whole, place, end) : null;
    }
}
