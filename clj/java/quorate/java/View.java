package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IBlockingDeref;
import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/**
 * A local cache of shared data. It is updated in the background, so reads never block.
 *
 * @param <T> the type of the value
 */
public class View<T> implements AutoCloseable {
    private static final IFn ADD_WATCH = Clj.function("clojure.core", "add-watch");
    private static final IFn REMOVE_WATCH = Clj.function("clojure.core", "remove-watch");
    private static final IFn WAIT_FOR = Clj.function("quorate.data", "wait-for");
    private static final IFn STALENESS = Clj.function("quorate.data", "staleness");
    private static final IFn SWAP = Clj.function("clojure.core", "swap!");
    private static final IFn SEND = Clj.function("quorate.data", "send");
    private static final IFn OVERWRITE = Clj.function("quorate.impl.data.overwrite", "overwrite!");
    private static final IFn LATEST = Clj.function("quorate.impl.data.latest", "value");
    private static final IFn CONFIRMED = Clj.function("quorate.impl.data.latest", "confirmed");
    private static final IFn DELETE = Clj.function("quorate.data", "delete!");
    private static final IFn TRANSACTION = Clj.function("quorate.impl.data.transaction", "running-here");

    /** The underlying Clojure reference. */
    final Object ref;

    private final Function<Object, T> read;

    View(Object ref, Function<Object, T> read) {
        this.ref = ref;
        this.read = read;
    }

    /**
     * Returns the cached value. It includes this process's own writes; other writes arrive shortly after they commit.
     * Once the store is closed, it returns the last value. If a client has failed permanently, it throws.
     *
     * @return the value, which must not be mutated
     */
    public T get() {
        return read.apply(raw());
    }

    /**
     * Returns how long ago the cache was last known to be current: {@link #get} reflects every write that was
     * acknowledged, to any process, longer ago than that.
     *
     * <p>The first call waits up to half a second for the cluster, and starts checks in the background; later calls
     * never block. The result stays below about a second, and grows while the cluster is out of reach.
     *
     * @return an upper bound on the age of the cached value
     * @throws QuorateException for the view of a leader, which is not shared data
     */
    public Duration staleness() {
        return Duration.ofMillis((Long) Clj.call(() -> STALENESS.invoke(ref)));
    }

    /** The value as Clojure has it. */
    Object raw() {
        return Clj.call(((IDeref) ref)::deref);
    }

    /** Like {@link #raw}, with every write that has been acknowledged. Outside a transaction, it needs a quorum. */
    Object latest() {
        return Clj.call(() -> LATEST.invoke(ref));
    }

    /** Applies {@code query} to the value in a transaction that writes nothing, or in the enclosing one. */
    @SuppressWarnings("unchecked")
    <R> R confirmed(Function<T, R> query) {
        return (R) Clj.call(() -> CONFIRMED.invoke(ref, Clj.fn(value -> query.apply(read.apply(value)))));
    }

    /**
     * Calls a listener for each later change, in order. Changes may be coalesced if they are concurrent or the listener
     * is slow. If the old value cannot be decoded, the listener gets null for it.
     *
     * <p>Listeners follow the cache: the first old value is what {@link #get} returns during this call, so the first
     * change may be a write that had already been acknowledged to another process.
     *
     * @param listener receives the old and new contents; its exceptions are logged
     * @return a handle that removes the listener
     */
    public Watch watch(BiConsumer<T, T> listener) {
        Args.given(listener, "listener");
        Object key = new Object();
        AtomicBoolean closed = new AtomicBoolean();
        Clj.call(() -> ADD_WATCH.invoke(ref, key, new AFn() {
            @Override
            public Object invoke(Object name, Object changed, Object before, Object after) {
                if (!closed.get()) {
                    listener.accept(Undecodable.orNull(() -> read.apply(before)), read.apply(after));
                }
                return null;
            }
        }));
        return () -> {
            closed.set(true);
            Clj.call(() -> REMOVE_WATCH.invoke(ref, key));
        };
    }

    /**
     * Waits until the value meets a condition.
     *
     * @param condition tests the value
     * @param time how long to wait
     * @return false if the wait timed out
     * @throws QuorateException if the thread is interrupted, or the store closed
     */
    public boolean await(Predicate<T> condition, Duration time) {
        Args.given(condition, "condition");
        Args.given(time, "time");
        Object late = new Object();
        return late
                != Clj.call(() -> WAIT_FOR.invoke(
                        ref, Clj.fn(value -> condition.test(read.apply(value))), Args.waitMillis(time), late));
    }

    /** Stops listeners and updates, and frees the cache if no other handle uses it. The stored data is kept. */
    @Override
    public void close() {
        Clj.close(ref);
    }

    /** Reads the value linearizably. */
    T current(Duration time) {
        Object late = new Object();
        long millis = Args.requestMillis(time);
        Object found = Clj.call(() -> ((IBlockingDeref) ref).deref(millis, late));
        if (found == late) {
            throw QuorateException.unavailable(
                    "The cluster did not answer within " + millis + " ms. get() returns the last cached value.");
        }
        return read.apply(found);
    }

    /** Applies {@code change} and waits for the commit, or joins the enclosing transaction. */
    void swap(IFn change) {
        Clj.call(() -> SWAP.invoke(ref, change));
    }

    /** Like {@link #swap}, without waiting. */
    <R> CompletableFuture<R> send(IFn change, Function<Object, R> result) {
        return Clj.then(
                () -> TRANSACTION.invoke() == null
                        ? SEND.invoke(ref, change)
                        : CompletableFuture.completedFuture(SWAP.invoke(ref, change)),
                result);
    }

    /** Like {@link #send}, but {@code change} gets null for a value that Clojure cannot decode. */
    CompletableFuture<Void> overwrite(UnaryOperator<Object> change) {
        return Clj.then(() -> OVERWRITE.invoke(ref, Clj.fn(change)), done -> null);
    }

    /**
     * Updates the raw value if {@code condition} holds. Otherwise the update function throws, which becomes the
     * outcome once the cluster has validated its reads.
     */
    CompletableFuture<Boolean> sendIf(Predicate<Object> condition, UnaryOperator<Object> update) {
        IFn change = Clj.fn(present -> {
            if (condition.test(present)) {
                return update.apply(present);
            }
            throw new Unchanged();
        });
        if (TRANSACTION.invoke() != null && !condition.test(raw())) {
            return CompletableFuture.completedFuture(false);
        }
        return Clj.noted(send(change, done -> true).exceptionally(View::refused));
    }

    private static boolean refused(Throwable failure) {
        QuorateException known =
                QuorateException.of(failure instanceof CompletionException ? failure.getCause() : failure);
        if (known.getCause() instanceof Unchanged) {
            return false;
        }
        throw known;
    }

    /** The condition of a change does not hold. */
    private static final class Unchanged extends RuntimeException {
        private static final long serialVersionUID = 1;

        Unchanged() {
            super(null, null, false, false);
        }
    }

    /** Removes all data. */
    CompletableFuture<Void> deleted() {
        Transactions.outside("clear or delete");
        return Clj.then(() -> DELETE.invoke(ref), done -> null);
    }
}
