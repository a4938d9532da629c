package quorate.impl;

import clojure.lang.ExceptionInfo;
import clojure.lang.IBlockingDeref;
import clojure.lang.IDeref;
import clojure.lang.IPending;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The answer to one request: a {@link CompletableFuture} that works well with Clojure.
 *
 * <p>{@code @answer} throws the failure itself, with the waiting thread's stack, instead of an ExecutionException. The
 * same holds for futures derived by {@code thenApply} and similar methods. A callback may wait for it; the callbacks
 * after it continue meanwhile.
 */
public class Answer extends CompletableFuture<Object> implements IDeref, IBlockingDeref, IPending {
    private final boolean claim;

    /** An answer that is not complete yet. */
    public Answer() {
        this(false);
    }

    Answer(boolean claim) {
        this.claim = claim;
    }

    /**
     * An answer that brings something which its receiver must give back, such as a lock. An interrupt of a thread that
     * waits for it cancels it, since nobody would give that back. If the value came first, the thread gets it, and
     * stays interrupted.
     */
    public static Answer claim() {
        return new Answer(true);
    }

    /** {@inheritDoc} */
    @Override
    @SuppressWarnings("unchecked")
    public <U> CompletableFuture<U> newIncompleteFuture() {
        return (CompletableFuture<U>) new Answer();
    }

    @Override
    public Object deref() {
        try {
            return await();
        } catch (ExecutionException e) {
            throw Answer.<RuntimeException>unchecked(asSeenHere(e.getCause()));
        } catch (InterruptedException e) {
            throw Answer.<RuntimeException>unchecked(e);
        }
    }

    @Override
    public Object deref(long ms, Object timeoutValue) {
        try {
            return get(ms, TimeUnit.MILLISECONDS);
        } catch (TimeoutException e) {
            return timeoutValue;
        } catch (ExecutionException e) {
            throw Answer.<RuntimeException>unchecked(asSeenHere(e.getCause()));
        } catch (InterruptedException e) {
            throw Answer.<RuntimeException>unchecked(e);
        }
    }

    @Override
    public boolean isRealized() {
        return isDone();
    }

    /** Throws what any future does. It cannot declare that, because an {@link IDeref} is a Supplier. */
    @Override
    public final Object get() {
        try {
            return await();
        } catch (InterruptedException | ExecutionException e) {
            throw Answer.<RuntimeException>unchecked(e);
        }
    }

    Object await() throws InterruptedException, ExecutionException {
        letOthersGoOn();
        try {
            return super.get();
        } catch (InterruptedException e) {
            return despite(e);
        }
    }

    @Override
    public Object get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        letOthersGoOn();
        try {
            return super.get(timeout, unit);
        } catch (InterruptedException e) {
            return despite(e);
        }
    }

    private Object despite(InterruptedException interrupt) throws InterruptedException, ExecutionException {
        if (!claim || cancel(true)) {
            throw interrupt;
        }
        // CompletableFuture.get looks at the interrupt only if it has to wait.
        Thread.currentThread().interrupt();
        return super.get();
    }

    @Override
    public Object join() {
        letOthersGoOn();
        return super.join();
    }

    private void letOthersGoOn() {
        if (!isDone()) {
            Runner.aboutToWait();
        }
    }

    private static Throwable asSeenHere(Throwable failure) {
        return failure instanceof ExceptionInfo info ? new ExceptionInfo(info.getMessage(), info.data, info) : failure;
    }

    @SuppressWarnings("unchecked")
    private static <T extends Throwable> RuntimeException unchecked(Throwable failure) throws T {
        throw (T) failure;
    }
}
