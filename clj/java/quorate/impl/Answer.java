package quorate.impl;

import clojure.lang.ExceptionInfo;
import clojure.lang.IBlockingDeref;
import clojure.lang.IDeref;
import clojure.lang.IPending;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * The answer to one request: a {@link CompletableFuture} that works well with Clojure.
 *
 * <p>{@code @answer} throws the failure itself, with the waiting thread's stack, instead of an ExecutionException. The
 * same holds for futures derived by {@code thenApply} and similar methods. A callback may wait for it; the callbacks
 * after it continue meanwhile.
 */
public class Answer extends CompletableFuture<Object> implements IDeref, IBlockingDeref, IPending {
    private final boolean claim;

    /** For a write in a {@link Scope}, and the stages derived from it: whether the program has asked for a failure. */
    private AtomicBoolean asked;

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
        Answer stage = new Answer();
        stage.asked = asked;
        return (CompletableFuture<U>) stage;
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
        } catch (ExecutionException e) {
            asked();
            throw e;
        }
    }

    @Override
    public Object get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        letOthersGoOn();
        try {
            return super.get(timeout, unit);
        } catch (InterruptedException e) {
            return despite(e);
        } catch (ExecutionException e) {
            asked();
            throw e;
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
        asked();
        return super.join();
    }

    @Override
    public Object getNow(Object valueIfAbsent) {
        return isDone() ? join() : valueIfAbsent;
    }

    @Override
    public Throwable exceptionNow() {
        Throwable failure = super.exceptionNow();
        asked();
        return failure;
    }

    @Override
    public <U> CompletableFuture<U> handle(BiFunction<? super Object, Throwable, ? extends U> f) {
        asked();
        return super.handle(f);
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(BiFunction<? super Object, Throwable, ? extends U> f) {
        asked();
        return super.handleAsync(f);
    }

    @Override
    public <U> CompletableFuture<U> handleAsync(
            BiFunction<? super Object, Throwable, ? extends U> f, Executor executor) {
        asked();
        return super.handleAsync(f, executor);
    }

    @Override
    public CompletableFuture<Object> whenComplete(BiConsumer<? super Object, ? super Throwable> f) {
        asked();
        return super.whenComplete(f);
    }

    @Override
    public CompletableFuture<Object> whenCompleteAsync(BiConsumer<? super Object, ? super Throwable> f) {
        asked();
        return super.whenCompleteAsync(f);
    }

    @Override
    public CompletableFuture<Object> whenCompleteAsync(
            BiConsumer<? super Object, ? super Throwable> f, Executor executor) {
        asked();
        return super.whenCompleteAsync(f, executor);
    }

    @Override
    public CompletableFuture<Object> exceptionally(Function<Throwable, ?> f) {
        asked();
        return super.exceptionally(f);
    }

    @Override
    public CompletableFuture<Object> exceptionallyAsync(Function<Throwable, ?> f) {
        asked();
        return super.exceptionallyAsync(f);
    }

    @Override
    public CompletableFuture<Object> exceptionallyAsync(Function<Throwable, ?> f, Executor executor) {
        asked();
        return super.exceptionallyAsync(f, executor);
    }

    @Override
    public CompletableFuture<Object> exceptionallyCompose(Function<Throwable, ? extends CompletionStage<Object>> f) {
        asked();
        return super.exceptionallyCompose(f);
    }

    @Override
    public CompletableFuture<Object> exceptionallyComposeAsync(
            Function<Throwable, ? extends CompletionStage<Object>> f) {
        asked();
        return super.exceptionallyComposeAsync(f);
    }

    @Override
    public CompletableFuture<Object> exceptionallyComposeAsync(
            Function<Throwable, ? extends CompletionStage<Object>> f, Executor executor) {
        asked();
        return super.exceptionallyComposeAsync(f, executor);
    }

    /** Like {@link #handle}, for a function of Quorate's that passes a failure on. That is not asking for it. */
    public <U> CompletableFuture<U> translated(BiFunction<Object, Throwable, U> f) {
        return super.handle(f);
    }

    /** A future for the program that notes whether it asks for a failure. Quorate's own stages stay on this one. */
    Answer watched() {
        Answer copy = new Answer();
        // The program may cancel it, or complete it, as orTimeout does.
        copy.whenComplete((_, _) -> cancel(true));
        copy.asked = new AtomicBoolean();
        whenComplete((value, failure) -> {
            if (failure == null) {
                copy.complete(value);
            } else {
                copy.completeExceptionally(failure);
            }
        });
        return copy;
    }

    void asked() {
        if (asked != null) {
            asked.set(true);
        }
    }

    /** The failure of this {@link #watched} future, or null if there is none yet or the program has asked for it. */
    Throwable unaskedFailure() {
        return !asked.get() && state() == State.FAILED ? super.exceptionNow() : null;
    }

    /** Waits for the outcome, and leaves it to {@link #unaskedFailure}. */
    void awaitUnasked() throws InterruptedException {
        letOthersGoOn();
        try {
            super.get();
        } catch (ExecutionException | CancellationException _) {
            // The future keeps it.
        }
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
