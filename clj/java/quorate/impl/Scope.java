package quorate.impl;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;
import java.util.function.BooleanSupplier;

/**
 * The writes that one thread begins while it handles a job or log entry, holds a lock, or leads. That work must not
 * count as done, nor its lock be released, before they have succeeded.
 *
 * <p>Scopes may overlap and end in any order. Other threads may only close one.
 */
public final class Scope {
    /** Bounds the memory of a scope that outlasts an outage. Beyond it, a failure counts even if it is asked for. */
    private static final int FAILED_MAX = 256;

    private static final ThreadLocal<List<Scope>> OPEN = new ThreadLocal<>();

    private final Thread thread = Thread.currentThread();
    private final Object fence;
    private final BooleanSupplier abandoned;
    private final Deque<Answer> pending = new ArrayDeque<>(0);
    private final List<Answer> failed = new ArrayList<>();
    private Throwable excess;
    private Throwable found;
    private volatile boolean closed;

    private Scope(Object fence, BooleanSupplier abandoned) {
        this.fence = fence;
        this.abandoned = abandoned;
    }

    /**
     * Opens a scope on this thread. {@code fence} is null or what {@link #fences} returns for it. The thread forgets
     * the scope once {@code abandoned} is true, in case nobody closes it.
     */
    public static Scope open(Object fence, BooleanSupplier abandoned) {
        List<Scope> open = OPEN.get();
        if (open == null) {
            open = new ArrayList<>(2);
            OPEN.set(open);
        }
        open.removeIf(scope -> scope.closed || scope.abandoned.getAsBoolean());
        Scope scope = new Scope(fence, abandoned);
        open.add(scope);
        return scope;
    }

    /** Adds {@code write}, which may be null, to this thread's scopes. Returns the future to hand to the program. */
    public static Answer note(Answer write) {
        List<Scope> open = OPEN.get();
        if (open == null || write == null) {
            return write;
        }
        Answer watched = write.watched();
        for (Scope scope : open) {
            scope.add(watched);
        }
        return watched;
    }

    /** The fences of this thread's scopes, oldest first, or null if there are none. */
    public static List<Object> fences() {
        List<Scope> open = OPEN.get();
        if (open == null) {
            return null;
        }
        List<Object> fences = null;
        for (Scope scope : open) {
            if (scope.fence != null) {
                fences = fences == null ? new ArrayList<>(1) : fences;
                fences.add(scope.fence);
            }
        }
        return fences;
    }

    /** Waits for the writes of this thread's scopes that have a fence. Their failures stay for {@link #await}. */
    public static void awaitFenced() throws InterruptedException {
        List<Scope> open = OPEN.get();
        for (Scope scope : open == null ? List.<Scope>of() : List.copyOf(open)) {
            if (scope.fence != null) {
                scope.drain();
            }
        }
    }

    /** True if this thread opened the scope. */
    public boolean isOwn() {
        return thread == Thread.currentThread();
    }

    private void add(Answer write) {
        if (!closed) {
            retire();
            pending.add(write);
        }
    }

    private void retire() {
        while (!pending.isEmpty() && pending.peek().isDone()) {
            Answer write = pending.remove();
            if (write.unaskedFailure() == null) {
                continue;
            }
            failed.removeIf(earlier -> earlier.unaskedFailure() == null);
            if (failed.size() < FAILED_MAX) {
                failed.add(write);
            } else if (excess == null) {
                excess = write.unaskedFailure();
            }
        }
    }

    private void drain() throws InterruptedException {
        // A waiting thread may run a stage of the program, which may begin another write.
        for (retire(); !pending.isEmpty(); retire()) {
            pending.peek().awaitUnasked();
        }
    }

    /**
     * Waits for the writes so far. Returns the first failure that the program has not asked for, or null. On another
     * thread, it returns null at once.
     */
    public Throwable await() throws InterruptedException {
        if (!isOwn()) {
            return null;
        }
        drain();
        found = excess;
        for (Answer write : failed) {
            Throwable failure = write.unaskedFailure();
            if (failure != null) {
                found = failure;
                break;
            }
        }
        return found;
    }

    /** True if the last {@link #await} found a failure. */
    public boolean hasFailed() {
        return found != null;
    }

    /** Ends the scope. The caller reports a failure that {@link #await} found, so enclosing scopes need not. */
    public void close() {
        closed = true;
        if (!isOwn()) {
            return;
        }
        if (found != null) {
            failed.forEach(Answer::asked);
        }
        List<Scope> open = OPEN.get();
        if (open != null && open.remove(this) && open.isEmpty()) {
            OPEN.remove();
        }
    }
}
