package quorate.impl;

import clojure.lang.ExceptionInfo;
import clojure.lang.IBlockingDeref;
import clojure.lang.IDeref;
import clojure.lang.IPending;
import java.util.Objects;
import java.util.concurrent.CancellationException;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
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
    private static final String GIVEN_UP = "A write was given up, as by completeOnTimeout, so its outcome is unknown."
            + " Allow it more time, or add exceptionally to it if it does not matter.";

    private final boolean claim;

    /** Shared with the stages that are derived from this future alone. Null if no write in a scope can fail it. */
    private Asked asked;

    /** For a {@link #watched} future: its value is the write's, and not one that the program has put in its place. */
    private volatile boolean succeeded;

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
        try {
            return super.join();
        } catch (CompletionException e) {
            asked();
            throw e;
        }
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
        Asked joint = new Asked();
        return joining(joint, super.exceptionallyCompose(including(joint, f)));
    }

    @Override
    public CompletableFuture<Object> exceptionallyComposeAsync(
            Function<Throwable, ? extends CompletionStage<Object>> f) {
        asked();
        Asked joint = new Asked();
        return joining(joint, super.exceptionallyComposeAsync(including(joint, f)));
    }

    @Override
    public CompletableFuture<Object> exceptionallyComposeAsync(
            Function<Throwable, ? extends CompletionStage<Object>> f, Executor executor) {
        asked();
        Asked joint = new Asked();
        return joining(joint, super.exceptionallyComposeAsync(including(joint, f), executor));
    }

    @Override
    public <U> CompletableFuture<U> thenCompose(Function<? super Object, ? extends CompletionStage<U>> f) {
        Asked joint = new Asked();
        return joining(joint, super.thenCompose(including(joint, f)));
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(Function<? super Object, ? extends CompletionStage<U>> f) {
        Asked joint = new Asked();
        return joining(joint, super.thenComposeAsync(including(joint, f)));
    }

    @Override
    public <U> CompletableFuture<U> thenComposeAsync(
            Function<? super Object, ? extends CompletionStage<U>> f, Executor executor) {
        Asked joint = new Asked();
        return joining(joint, super.thenComposeAsync(including(joint, f), executor));
    }

    @Override
    public <U, V> CompletableFuture<V> thenCombine(
            CompletionStage<? extends U> other, BiFunction<? super Object, ? super U, ? extends V> f) {
        return joining(other, super.thenCombine(other, f));
    }

    @Override
    public <U, V> CompletableFuture<V> thenCombineAsync(
            CompletionStage<? extends U> other, BiFunction<? super Object, ? super U, ? extends V> f) {
        return joining(other, super.thenCombineAsync(other, f));
    }

    @Override
    public <U, V> CompletableFuture<V> thenCombineAsync(
            CompletionStage<? extends U> other,
            BiFunction<? super Object, ? super U, ? extends V> f,
            Executor executor) {
        return joining(other, super.thenCombineAsync(other, f, executor));
    }

    @Override
    public <U> CompletableFuture<Void> thenAcceptBoth(
            CompletionStage<? extends U> other, BiConsumer<? super Object, ? super U> f) {
        return joining(other, super.thenAcceptBoth(other, f));
    }

    @Override
    public <U> CompletableFuture<Void> thenAcceptBothAsync(
            CompletionStage<? extends U> other, BiConsumer<? super Object, ? super U> f) {
        return joining(other, super.thenAcceptBothAsync(other, f));
    }

    @Override
    public <U> CompletableFuture<Void> thenAcceptBothAsync(
            CompletionStage<? extends U> other, BiConsumer<? super Object, ? super U> f, Executor executor) {
        return joining(other, super.thenAcceptBothAsync(other, f, executor));
    }

    @Override
    public CompletableFuture<Void> runAfterBoth(CompletionStage<?> other, Runnable f) {
        return joining(other, super.runAfterBoth(other, f));
    }

    @Override
    public CompletableFuture<Void> runAfterBothAsync(CompletionStage<?> other, Runnable f) {
        return joining(other, super.runAfterBothAsync(other, f));
    }

    @Override
    public CompletableFuture<Void> runAfterBothAsync(CompletionStage<?> other, Runnable f, Executor executor) {
        return joining(other, super.runAfterBothAsync(other, f, executor));
    }

    private static Asked askedOf(CompletionStage<?> stage) {
        return stage instanceof Answer answer ? answer.asked : null;
    }

    /** Like {@code f}, but {@code joint} includes the stage that it returns. */
    private static <T, U> Function<T, CompletionStage<U>> including(
            Asked joint, Function<? super T, ? extends CompletionStage<U>> f) {
        Objects.requireNonNull(f);
        return x -> {
            CompletionStage<U> next = f.apply(x);
            joint.include(askedOf(next));
            return next;
        };
    }

    private <U> CompletableFuture<U> joining(CompletionStage<?> other, CompletableFuture<U> stage) {
        Asked joint = new Asked();
        joint.include(askedOf(other));
        return joining(joint, stage);
    }

    /** The stage cannot share this future's flag: asking for this failure does not ask for the other one. */
    private <U> CompletableFuture<U> joining(Asked joint, CompletableFuture<U> stage) {
        joint.include(asked);
        ((Answer) (CompletableFuture<?>) stage).asked = joint;
        return stage;
    }

    @Override
    public CompletableFuture<Object> orTimeout(long timeout, TimeUnit unit) {
        return asked == null ? super.orTimeout(timeout, unit) : endedBy(new Answer().orTimeout(timeout, unit));
    }

    @Override
    public CompletableFuture<Object> completeOnTimeout(Object value, long timeout, TimeUnit unit) {
        return asked == null
                ? super.completeOnTimeout(value, timeout, unit)
                : endedBy(new Answer().completeOnTimeout(value, timeout, unit));
    }

    /** The JDK cancels its timer through {@link #whenComplete}, which would count as asking for a failure. */
    private CompletableFuture<Object> endedBy(CompletableFuture<Object> timer) {
        super.whenComplete((_, _) -> timer.cancel(false));
        timer.whenComplete(this::end);
        return this;
    }

    private void end(Object value, Throwable failure) {
        if (failure == null) {
            complete(value);
        } else {
            completeExceptionally(failure);
        }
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
        copy.asked = new Asked();
        whenComplete((value, failure) -> {
            copy.succeeded = failure == null;
            copy.end(value, failure);
        });
        return copy;
    }

    void asked() {
        if (asked != null) {
            asked.set();
        }
    }

    /** The failure of this {@link #watched} future, or null if there is none yet or the program has asked for it. */
    Throwable unaskedFailure() {
        if (asked.isSet()) {
            return null;
        }
        return switch (state()) {
            case FAILED -> super.exceptionNow();
            case SUCCESS -> succeeded ? null : new TimeoutException(GIVEN_UP);
            case RUNNING, CANCELLED -> null;
        };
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
