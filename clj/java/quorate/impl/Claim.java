package quorate.impl;

import java.lang.ref.Reference;
import java.util.Queue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionStage;
import java.util.concurrent.ConcurrentLinkedQueue;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.function.UnaryOperator;

/** A program's future of a job or lock. It tells its {@link Handover} how the program uses it. */
public final class Claim extends Answer {
    private final Handover handover;

    /** The dependents that do not receive the value: the handover's own, and those of timers. */
    private final AtomicInteger ownDependents = new AtomicInteger();

    /** The thread that is adding one of those. */
    private volatile Thread adding;

    /** The stages that the program has added while this future was incomplete. */
    private final Queue<CompletableFuture<?>> stages = new ConcurrentLinkedQueue<>();

    /** Lives exactly as long as this future. */
    volatile Object guardian;

    Claim(Handover handover) {
        super(true);
        this.handover = handover;
    }

    /**
     * Returns a future that replaces this one, which must not have been used. {@code values} may throw to fail it.
     */
    public Claim converted(UnaryOperator<Object> values, UnaryOperator<Throwable> failures) {
        try {
            return handover.replace(values, failures);
        } finally {
            Reference.reachabilityFence(this);
        }
    }

    /** Runs {@code add}, which must add one dependent that ignores the value. */
    synchronized Claim withOwnDependent(Runnable add) {
        adding = Thread.currentThread();
        try {
            add.run();
            // Counted afterwards, so that a race can only keep a claim.
            ownDependents.incrementAndGet();
        } finally {
            adding = null;
        }
        return this;
    }

    /** True if a thread or a stage is waiting for this future. */
    boolean awaited() {
        return getNumberOfDependents() > ownDependents.get();
    }

    /** True if only stages were waiting, and all have timed out or were cancelled. Their functions will never run. */
    boolean stagesGaveUp() {
        return !stages.isEmpty()
                && stages.stream().allMatch(CompletableFuture::isDone)
                && getNumberOfDependents() <= ownDependents.get() + stages.size();
    }

    private Object read(Object value) {
        handover.read();
        return value;
    }

    @Override
    Object await() throws InterruptedException, ExecutionException {
        return read(super.await());
    }

    @Override
    public Object get(long timeout, TimeUnit unit) throws InterruptedException, ExecutionException, TimeoutException {
        try {
            return read(getWithGrace(timeout, unit));
        } catch (TimeoutException e) {
            if (handover.timedOut(this)) {
                throw e;
            }
            return await();
        }
    }

    private Object getWithGrace(long timeout, TimeUnit unit)
            throws InterruptedException, ExecutionException, TimeoutException {
        try {
            return super.get(timeout, unit);
        } catch (TimeoutException e) {
            long grace = timeout > 0 ? handover.graceNanos() : 0;
            if (grace == 0) {
                throw e;
            }
            return super.get(grace, TimeUnit.NANOSECONDS);
        }
    }

    @Override
    public Object join() {
        return read(super.join());
    }

    @Override
    public Object getNow(Object valueIfAbsent) {
        return !isDone() && handover.timedOut(this) ? valueIfAbsent : join();
    }

    /** The inherited method would read the value unnoticed. */
    @Override
    public Object resultNow() {
        if (!isDone() || isCompletedExceptionally()) {
            throw new IllegalStateException("The future has not completed with a result.");
        }
        return join();
    }

    /** Every method that adds a stage calls this. */
    @Override
    public <U> CompletableFuture<U> newIncompleteFuture() {
        CompletableFuture<U> stage = super.newIncompleteFuture();
        if (adding != Thread.currentThread()) {
            if (!isDone()) {
                stages.add(stage);
            }
            handover.used();
        }
        return stage;
    }

    /** Other futures call this before they combine with this one. If it is done, they add no dependent. */
    @Override
    public CompletableFuture<Object> toCompletableFuture() {
        if (isDone()) {
            handover.used();
        }
        return this;
    }

    @Override
    public CompletionStage<Object> minimalCompletionStage() {
        handover.used();
        return super.minimalCompletionStage();
    }

    @Override
    public CompletableFuture<Object> orTimeout(long timeout, TimeUnit unit) {
        return withOwnDependent(() -> super.orTimeout(timeout, unit));
    }

    @Override
    public CompletableFuture<Object> completeOnTimeout(Object value, long timeout, TimeUnit unit) {
        return withOwnDependent(() -> super.completeOnTimeout(value, timeout, unit));
    }
}
