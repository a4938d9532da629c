package quorate.java;

import clojure.lang.IFn;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * A distributed counter. Concurrent additions never conflict. See {@link KvStore#counter}.
 *
 * <p>Clojure code sees the number under its key.
 */
public final class SharedCounter extends View<Long> {
    private static final IFn ATOM = Clj.function("quorate.data", "atom");
    private static final IFn ADD = Clj.function("quorate.data", "add!");

    private SharedCounter(Object ref) {
        super(ref, SharedCounter::number);
    }

    private static Long number(Object value) {
        if (value == null || value instanceof Long) {
            return value == null ? 0L : (Long) value;
        }
        throw QuorateException.noNumber(
                "The counter's key holds a non-numeric value; set the counter first, or use another key.");
    }

    static SharedCounter open(Object store, Object key, DataOption... options) {
        Object noInitialValue = Clj.key("quorate.kv/absent");
        return new SharedCounter(Clj.call(() -> ATOM.invoke(store, key, noInitialValue, Option.map(options))));
    }

    /**
     * Reads the value linearizably, waiting for a quorum.
     *
     * @param time how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     * @return the number
     */
    @Override
    public Long current(Duration time) {
        Args.given(time, "time");
        return super.current(time);
    }

    /**
     * Adds to the number.
     *
     * @param n may be negative
     * @return the new number, once committed; null in a transaction, see {@link KvStore#atomically}
     */
    public CompletableFuture<Long> add(long n) {
        return Clj.then(() -> ADD.invoke(ref, n), (Long sum) -> sum);
    }

    /**
     * Sets the number.
     *
     * @param n the new number
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> set(long n) {
        return overwrite(before -> n);
    }

    /**
     * Deletes the key, which makes the number 0.
     *
     * @return a future that completes on commit
     */
    public CompletableFuture<Void> delete() {
        return deleted();
    }
}
