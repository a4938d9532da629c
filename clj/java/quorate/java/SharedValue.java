package quorate.java;

import clojure.lang.IFn;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/**
 * A distributed counterpart of {@link java.util.concurrent.atomic.AtomicReference}. See {@link KvStore#value}.
 *
 * <p>Writes are asynchronous. The value is stored under an ordinary key, so {@link KvStore#get} can read it too.
 * See {@link Codec#record} for which writes keep the fields that a record does not know. Unless the value was opened
 * with an expiry, {@link #set} makes it permanent, and the other writes keep the expiry that it has.
 *
 * @param <T> the type of the value
 */
public final class SharedValue<T> extends View<T> {
    private static final IFn ATOM = Clj.function("quorate.data", "atom");

    private final Object key;
    private final Codec<T> codec;

    private SharedValue(Object ref, Object key, Codec<T> codec) {
        super(ref, value -> read(ref, codec, value, key));
        this.key = key;
        this.codec = codec;
    }

    static <T> SharedValue<T> open(Object store, Object key, Codec<T> codec, T initial, DataOption... options) {
        return new SharedValue<>(
                Clj.call(() -> ATOM.invoke(store, key, Bytes.write(codec, initial), Option.map(options))), key, codec);
    }

    private static <T> T read(Object ref, Codec<T> codec, Object stored, Object key) {
        Transactions.noteRead(ref, key);
        return Undecodable.read(codec, stored, key, "set or delete");
    }

    /**
     * Reads the value linearizably, waiting for a quorum.
     *
     * @param time how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     * @return the value
     */
    @Override
    public T current(Duration time) {
        Args.given(time, "time");
        return super.current(time);
    }

    /**
     * Sets the value, even if the present one cannot be decoded.
     *
     * @param value may be null
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> set(T value) {
        Object written = Bytes.write(codec, value);
        boolean derived = Transactions.hasRead(ref, key);
        return overwrite(before -> Bytes.replacing(codec, before, written, derived));
    }

    /**
     * Updates the value atomically.
     *
     * @param change computes the new value; retried on conflict, so it must have no side effects
     * @return the new value, once committed
     */
    public CompletableFuture<T> update(UnaryOperator<T> change) {
        Args.given(change, "change");
        return send(
                Clj.fn(before ->
                        Bytes.over(codec, before, Bytes.write(codec, change.apply(read(ref, codec, before, key))))),
                after -> Bytes.read(codec, after));
    }

    /**
     * Sets the value if it is the expected one.
     *
     * @param expected matches a value that is equal, or of the same class and encoded alike
     * @param value may be null
     * @return whether it was set
     */
    public CompletableFuture<Boolean> compareAndSet(T expected, T value) {
        Object written = Bytes.write(codec, value);
        // Copied, because the caller may mutate it before it is used.
        Predicate<Object> matches = Bytes.matching(codec, Bytes.read(codec, Bytes.write(codec, expected)));
        return sendIf(
                present -> matches.test(read(ref, codec, present, key)),
                present -> Bytes.over(codec, present, written));
    }

    /**
     * Deletes the key, which makes the value null.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> delete() {
        return deleted();
    }
}
