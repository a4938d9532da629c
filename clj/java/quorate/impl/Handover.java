package quorate.impl;

import clojure.lang.IObj;
import clojure.lang.RT;
import java.lang.ref.PhantomReference;
import java.lang.ref.Reference;
import java.lang.ref.WeakReference;
import java.util.function.UnaryOperator;

/**
 * Passes a job or lock from Quorate's own future, the source, to the program's {@link Claim}, and finds out if the
 * program has abandoned that: it is unreachable, unread and has no dependents that can still run.
 *
 * <p>The claim is referenced strongly until a wait for it times out, or until it has a value that nobody is waiting
 * for. From then until its next use it is <i>watched</i>, and referenced weakly.
 */
public final class Handover {
    /** The node's side of a handover. No method may block. */
    public interface Owner {
        /** Starts calling {@link Handover#abandoned} periodically. */
        void watch(Handover handover);

        /** Stops that. Idempotent. */
        void unwatch(Handover handover);

        /** Gives back a value that the program never received. Returns false if it was no longer held. */
        boolean release(Object value);

        /** Called on a thread of the program each time that it has waited for the value, or read it. */
        void received(Object value);

        /** How much longer a wait that has just timed out should go on, in nanoseconds. Usually zero. */
        long graceNanos();

        /** Runs {@code task} on a thread that may call the program's code. */
        void execute(Runnable task);
    }

    private final Answer source;
    private final Owner owner;
    private final boolean needsTimeout;

    /** This field and the following ones are guarded by {@code this}. */
    private Claim strong;

    private UnaryOperator<Object> values = UnaryOperator.identity();
    private UnaryOperator<Throwable> failures = UnaryOperator.identity();
    private Reference<Claim> weak;
    /** Cleared only once the claim's guardian can no longer rescue it, or if the JVM runs no finalizers. */
    private Reference<Claim> phantom;

    private boolean finalized;
    private boolean used;
    private boolean delivering;
    private long timeouts;
    private Object value;
    private long heldSince;

    /**
     * {@code source} yields null or a Clojure record. With {@code needsTimeout}, the claim is watched only after a
     * timeout: a program may take a lock for good, and never look at the grant.
     */
    public Handover(Answer source, Owner owner, boolean needsTimeout) {
        this.source = source;
        this.owner = owner;
        this.needsTimeout = needsTimeout;
    }

    /** Returns the program's future. */
    public Claim claim() {
        return replace(UnaryOperator.identity(), UnaryOperator.identity());
    }

    Claim replace(UnaryOperator<Object> values, UnaryOperator<Throwable> failures) {
        Claim claim = new Claim(this);
        // The program may cancel the future, or complete it, as orTimeout does.
        claim.withOwnDependent(() -> claim.whenComplete((result, failure) -> source.cancel(true)));
        synchronized (this) {
            this.values = values;
            this.failures = failures;
            strong = claim;
            weak = null;
            delivering = false;
            owner.unwatch(this);
        }
        source.whenComplete((result, failure) -> deliver(result, failure));
        return claim;
    }

    // ---------------------------------------------------------------------------------------------------- delivering

    private void deliver(Object result, Throwable failure) {
        Claim claim;
        UnaryOperator<Object> convert;
        UnaryOperator<Throwable> translate;
        boolean unread;
        synchronized (this) {
            if (delivering) {
                return;
            }
            value = result;
            heldSince = System.nanoTime();
            claim = current();
            if (claim == null) {
                // Its guardian decides.
                return;
            }
            delivering = true;
            convert = values;
            translate = failures;
            boolean givenUp = claim.stagesGaveUp();
            if (givenUp) {
                used = false;
                timeouts++;
            }
            boolean awaited = !givenUp && claim.awaited();
            unread = result != null && !used && !claim.isDone() && !awaited && (timeouts > 0 || !needsTimeout);
            dismissGuardian(claim);
            if (unread) {
                watch(claim);
            } else {
                used();
            }
        }
        try {
            if (failure != null) {
                claim.completeExceptionally(translate.apply(failure));
            } else if (!claim.complete(convert.apply(unread ? tiedTo(claim, result) : result)) && result != null) {
                used();
                owner.release(result);
            }
        } catch (RuntimeException | Error refused) {
            claim.completeExceptionally(refused);
        }
    }

    /** {@code anyOf} reads a completed future unnoticed, so whoever has the value must keep the future reachable. */
    private static Object tiedTo(Claim claim, Object result) {
        IObj record = (IObj) result;
        return record.withMeta(RT.map(RT.keyword("quorate", "future"), claim));
    }

    // ------------------------------------------------------------------------------------------------------ watching

    private Claim current() {
        return weak == null ? strong : weak.get();
    }

    private void watch(Claim claim) {
        strong = null;
        weak = new WeakReference<>(claim);
        owner.watch(this);
    }

    /** Records that the program has read the value, or will receive it. */
    synchronized void used() {
        used = true;
        if (weak != null) {
            keep(weak.get());
        }
    }

    /** Records that this thread has read the claim. */
    void read() {
        Object received;
        synchronized (this) {
            used();
            received = value;
        }
        if (received != null) {
            owner.received(received);
        }
    }

    private void keep(Claim claim) {
        strong = claim;
        weak = null;
        owner.unwatch(this);
        if (claim != null) {
            dismissGuardian(claim);
        }
    }

    long graceNanos() {
        return owner.graceNanos();
    }

    /** Records a timeout. Returns false if the value is arriving: the thread was counted as its receiver. */
    synchronized boolean timedOut(Claim claim) {
        if (delivering) {
            return false;
        }
        if (timeouts++ == 0 && !used) {
            claim.guardian = new Guardian(this, claim);
            phantom = new PhantomReference<>(claim, null);
            watch(claim);
        }
        return true;
    }

    /**
     * {@code allOf} and {@code anyOf} add dependents without calling any method of a future, and do not keep it
     * reachable. Only a finalizer can still count the dependents of a future that has become unreachable.
     */
    private static final class Guardian {
        private final Handover handover;
        private volatile Claim claim;

        Guardian(Handover handover, Claim claim) {
            this.handover = handover;
            this.claim = claim;
        }

        @Override
        @SuppressWarnings({"deprecation", "removal"})
        protected void finalize() {
            Claim unreachable = claim;
            if (unreachable != null) {
                handover.finalized(unreachable);
            }
        }
    }

    private static void dismissGuardian(Claim claim) {
        if (claim.guardian instanceof Guardian guardian) {
            guardian.claim = null;
            claim.guardian = null;
        }
    }

    private void finalized(Claim claim) {
        synchronized (this) {
            if (!used && !claim.awaited()) {
                finalized = true;
                return;
            }
            used = true;
            keep(claim);
        }
        owner.execute(() -> source.whenComplete(this::deliver));
    }

    // ------------------------------------------------------------------------------------------------- for the owner

    /** True if the program's only wait has timed out. It has probably moved on, whereas one that polls has not. */
    public synchronized boolean idle() {
        return timeouts == 1 && !awaited();
    }

    /** True if a thread or a stage is waiting for the claim. */
    public synchronized boolean awaited() {
        Claim claim = current();
        return claim != null && claim.awaited();
    }

    /** The {@link System#nanoTime} since which a value has been unread after a timeout, or null. */
    public synchronized Long unreadSince() {
        return weak != null && value != null && timeouts > 0 ? heldSince : null;
    }

    /** True if the program can no longer receive the value. */
    public synchronized boolean abandoned() {
        return weak != null && weak.refersTo(null) && (delivering || finalized || phantom.refersTo(null));
    }

    /** Ends the wait of an {@link #abandoned} claim, or releases its value. Returns false if there was neither. */
    public boolean takeBack() {
        owner.unwatch(this);
        boolean waiting = !source.isDone();
        if (source.cancel(true)) {
            return waiting;
        }
        Object result = source.isCompletedExceptionally() ? null : source.join();
        return result != null && owner.release(result);
    }
}
