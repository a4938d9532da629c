package quorate.java;

import clojure.lang.IFn;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.function.UnaryOperator;

/**
 * One value that all programs of the cluster share, like a {@link java.util.concurrent.atomic.AtomicReference}. See {@link KvStore#value}.
 *
 * <p>Changes return at once, and are done when a majority has them on disk. It is kept under a key of the store, where {@link KvStore#get} finds it, too.
 *
 * @param <T> the type of the value
 */
public final class SharedValue<T> extends View<T> {
    private static final IFn ATOM = Clj.function("quorate.data", "atom");

    private final Codec<T> codec;

    private SharedValue(Object ref, Codec<T> codec) {
        super(ref, value -> Bytes.read(codec, value));
        this.codec = codec;
    }

    static <T> SharedValue<T> open(Object store, String key, Codec<T> codec, T initial, DataOption... options) {
        return new SharedValue<>(Clj.call(() -> ATOM.invoke(store, key, Bytes.write(codec, initial), Option.map(options))), codec);
    }

    /**
     * The value that the cluster has now. Waits for a majority.
     *
     * @param time how long to wait; then it fails with {@link QuorateException.Reason#UNAVAILABLE}
     * @return the value
     */
    @Override
    public T current(Duration time) {
        Args.given(time, "time");
        return super.current(time);
    }

    /**
     * Sets the value.
     *
     * @param value may be null
     * @return done when a majority has it on disk
     */
    public CompletableFuture<Void> set(T value) {
        byte[] bytes = Bytes.write(codec, value);
        return send(Clj.fn(before -> bytes), done -> null);
    }

    /**
     * Replaces the value by the result of a function.
     *
     * @param change gets the present value, and runs again with the new one if another program was faster; so it must have no effects
     * @return the new value, when a majority has it on disk
     */
    public CompletableFuture<T> update(UnaryOperator<T> change) {
        Args.given(change, "change");
        return send(Clj.fn(before -> Bytes.write(codec, change.apply(Bytes.read(codec, before)))), after -> Bytes.read(codec, after));
    }

    /**
     * Sets the value if it is the expected one.
     *
     * @param expected compared by {@code equals}, arrays by their elements
     * @param value may be null
     * @return whether it was set
     */
    public CompletableFuture<Boolean> compareAndSet(T expected, T value) {
        byte[] bytes = Bytes.write(codec, value);
        // A copy, for the comparison may come after the caller has changed it.
        T wanted = Bytes.read(codec, Bytes.write(codec, expected));
        return sendIf(present -> Objects.deepEquals(wanted, Bytes.read(codec, present)), bytes);
    }

    /**
     * Deletes the key; the value is null then.
     *
     * @return done when a majority has it on disk
     */
    public CompletableFuture<Void> delete() {
        return deleted();
    }
}
