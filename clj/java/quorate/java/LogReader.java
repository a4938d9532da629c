package quorate.java;

import clojure.lang.IFn;
import java.util.Iterator;
import java.util.concurrent.CompletableFuture;

/**
 * A log reader with a durable offset. Not thread-safe. See {@link SharedLog#reader}.
 *
 * <pre>{@code
 * try (LogReader<String> billing = events.reader("billing")) {
 *     for (String event : billing) {
 *         bill(event);
 *     }
 * }
 * }</pre>
 *
 * <p>The loop blocks for new entries until the reader or store is closed. An entry counts as consumed when the next is
 * requested. The offset is committed every 100 ms and on close, so recent entries may be redelivered after a crash.
 *
 * @param <T> the type of the entries
 */
public final class LogReader<T> implements Iterable<T>, AutoCloseable {
    private static final IFn SEEN = Clj.function("quorate.queues", "seen!");

    private final Object reader;
    private final Codec<T> codec;

    LogReader(Object reader, Codec<T> codec) {
        this.reader = reader;
        this.codec = codec;
    }

    /**
     * Iterates over unconsumed entries. If retention removed some, it fails once with
     * {@link QuorateException.Reason#TRIMMED} and then continues with the next.
     *
     * @return a blocking iterator
     */
    @Override
    public Iterator<T> iterator() {
        Iterator<?> entries = Clj.call(((Iterable<?>) reader)::iterator);
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                return Clj.call(entries::hasNext);
            }

            @Override
            public T next() {
                return Bytes.read(codec, Clj.call(entries::next));
            }
        };
    }

    /**
     * Commits the offset, including the current entry. Call it inside {@link KvStore#atomically} for exactly-once
     * effects.
     *
     * @return a future that completes on commit, or fails with {@link QuorateException.Reason#LOST} if another process
     *     has taken over
     */
    public CompletableFuture<Void> seen() {
        return Clj.then(() -> SEEN.invoke(reader), written -> null);
    }

    /** Commits the offset and hands over to the next reader with this name. */
    @Override
    public void close() {
        Clj.close(reader);
    }
}
