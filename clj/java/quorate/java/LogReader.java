package quorate.java;

import clojure.lang.IFn;
import java.util.Iterator;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import java.util.function.Function;
import java.util.function.Supplier;

/**
 * A log reader with a durable offset. Not thread-safe. See {@link SharedLog#reader}.
 *
 * <pre>{@code
 * try (LogReader<String> billing = events.reader("billing")) {
 *     billing.forEach(event -> bill(event));
 * }
 * }</pre>
 *
 * <p>The loop blocks for new entries until the reader or store is closed. Consumed entries are committed every 100 ms
 * and on close, so recent ones may be redelivered after a crash; see also {@link ReaderOption#manualCommit}.
 *
 * <p>An entry is consumed or committed only after the writes to Quorate that the reading thread has begun. If one has
 * failed, and the program has not asked for that failure, the reader throws it and redelivers the entry.
 *
 * @param <T> the type of the entries
 */
public final class LogReader<T> implements Iterable<T>, AutoCloseable {
    private static final IFn SEEN = Clj.function("quorate.queues", "seen!");
    private static final IFn SKIP = Clj.function("quorate.queues", "skip!");
    private static final IFn HELD = Clj.function("quorate.queues", "held?");
    private static final IFn FAILED = Clj.function("quorate.impl.logs.reader", "failed!");
    private static final IFn WITH_OFFSETS = Clj.function("quorate.impl.logs.reader", "with-offsets");

    private final Object reader;
    private final Function<Object, T> decode;

    LogReader(Object reader, Codec<T> codec) {
        this(entry -> Bytes.read(codec, entry), reader);
    }

    private LogReader(Function<Object, T> decode, Object reader) {
        this.reader = reader;
        this.decode = decode;
    }

    /**
     * A value and its position in the log.
     *
     * @param <T> the type of the value
     */
    public static final class Entry<T> {
        private final Object delivered;
        private final T value;

        private Entry(Object delivered, T value) {
            this.delivered = delivered;
            this.value = value;
        }

        /**
         * Returns the value.
         *
         * @return what was appended
         */
        public T value() {
            return value;
        }

        /**
         * Returns the offset, which the entries of one transaction share.
         *
         * @return what {@link SharedLog#append} returned
         */
        public long offset() {
            return (Long) Clj.get(delivered, "offset");
        }
    }

    /**
     * Views this reader as entries, which {@link #seen(Entry)} can commit individually.
     *
     * @return a view that shares this reader's position
     */
    public Iterable<Entry<T>> entries() {
        Function<Object, Entry<T>> entry = found -> new Entry<>(found, decode.apply(Clj.get(found, "value")));
        return new LogReader<>(entry, WITH_OFFSETS.invoke(reader));
    }

    /**
     * Handles entries until the reader or store is closed. If the handler or the codec throws, the exception
     * propagates, and that entry is redelivered until you {@link #skip} it.
     *
     * @param handler an entry is consumed when this returns
     */
    @Override
    public void forEach(Consumer<? super T> handler) {
        Args.given(handler, "handler");
        Clj.call(() -> {
            ((Iterable<?>) reader).forEach(entry -> handler.accept(decode.apply(entry)));
            return null;
        });
    }

    /**
     * Iterates over unconsumed entries. If retention removed some, it fails once with
     * {@link QuorateException.Reason#TRIMMED} and then continues with the next.
     *
     * <p>An iterator cannot see exceptions in the loop's body, so an entry counts as consumed when the same
     * iterator is asked for the next. A new iterator begins with the entry at which the last one stopped, unless that
     * was {@link #seen() seen} or {@link #skip skipped}.
     *
     * @return a blocking iterator
     */
    @Override
    public Iterator<T> iterator() {
        Iterator<T> entries = Clj.iterator(reader, entry -> redeliveredOnFailure(() -> decode.apply(entry)));
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                return entries.hasNext();
            }

            @Override
            public T next() {
                return entries.next();
            }

            @Override
            public void forEachRemaining(Consumer<? super T> handler) {
                entries.forEachRemaining(entry -> redeliveredOnFailure(() -> {
                    handler.accept(entry);
                    return entry;
                }));
            }
        };
    }

    private T redeliveredOnFailure(Supplier<T> step) {
        try {
            return step.get();
        } catch (Throwable failure) {
            FAILED.invoke(reader);
            throw failure;
        }
    }

    /**
     * Skips the entry that was delivered last, typically because its handler or the codec threw.
     *
     * @return whether there was an unconsumed entry; fails like {@link #seen()}
     */
    public CompletableFuture<Boolean> skip() {
        return Clj.then(() -> SKIP.invoke(reader), Boolean.class::cast);
    }

    /**
     * Tests whether this is the active reader with its name.
     *
     * @return false before it first reads, while it stands by, and after it is closed
     */
    public boolean held() {
        return (boolean) Clj.call(() -> HELD.invoke(reader));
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

    /**
     * Commits up to and including an entry, however far the reader has read ahead. Never moves backwards. Requires
     * {@link ReaderOption#manualCommit}.
     *
     * @param entry one of this reader's {@link #entries}
     * @return a future like that of {@link #seen()}
     */
    public CompletableFuture<Void> seen(Entry<T> entry) {
        Args.given(entry, "entry");
        return Clj.then(() -> SEEN.invoke(reader, entry.delivered), written -> null);
    }

    /** Commits the offset and hands over to the next reader with this name. */
    @Override
    public void close() {
        Clj.close(reader);
    }
}
