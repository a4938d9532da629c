package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * An append-only log with independent readers. See {@link KvStore#log}.
 *
 * @param <T> the type of the entries
 */
public final class SharedLog<T> {
    private static final IFn LOG = Clj.function("quorate.queues", "log");
    private static final IFn APPEND = Clj.function("quorate.queues", "append!");
    private static final IFn READER = Clj.function("quorate.queues", "reader");
    private static final IFn FORGET = Clj.function("quorate.queues", "forget!");

    /**
     * Log statistics from the local replica.
     *
     * @param entries the number of retained entries
     * @param bytes their total size
     * @param oldest the first retained offset, or 0 if the log is empty
     * @param behind each reader's lag in entries, by name
     */
    public record State(long entries, long bytes, long oldest, Map<String, Long> behind) {}

    private final Object log;
    private final Codec<T> codec;

    private SharedLog(Object log, Codec<T> codec) {
        this.log = log;
        this.codec = codec;
    }

    static <T> SharedLog<T> open(Object store, String name, Codec<T> codec, LogOption... options) {
        return new SharedLog<>(Clj.call(() -> LOG.invoke(store, name, Option.map(options))), codec);
    }

    /**
     * Appends an entry. To preserve order, wait for each append before starting the next.
     *
     * @param value the entry
     * @return its offset once committed, or null inside {@link KvStore#atomically}. Offsets increase but are not
     *     contiguous
     */
    public CompletableFuture<Long> append(T value) {
        Args.given(value, "value");
        return Clj.then(() -> APPEND.invoke(log, Bytes.write(codec, value)), (Long offset) -> offset);
    }

    /**
     * Opens a reader at its committed offset. A new reader starts at the oldest retained entry.
     *
     * @param name the reader's name. Other readers with this name wait until this one is closed or its process dies
     * @return the reader, which the caller must close
     */
    public LogReader<T> reader(String name) {
        Args.given(name, "name");
        return reader(name, Clj.key("start"));
    }

    /**
     * Like {@link #reader(String)}, but a new reader starts at the end of the log.
     *
     * @param name the name of the reader
     * @return the reader, which the caller must close
     */
    public LogReader<T> readerFromNow(String name) {
        Args.given(name, "name");
        return reader(name, Clj.key("now"));
    }

    /**
     * Like {@link #reader(String)}, but a new reader starts at an offset.
     *
     * @param name the name of the reader
     * @param offset as {@link #append} returned it
     * @return the reader, which the caller must close
     */
    public LogReader<T> readerFrom(String name, long offset) {
        Args.given(name, "name");
        return reader(name, Args.atLeast(0, offset, "offset"));
    }

    private LogReader<T> reader(String name, Object from) {
        return new LogReader<>(Clj.call(() -> READER.invoke(log, name, Clj.map("from", from))), codec);
    }

    /**
     * Deletes a reader, so that it no longer holds back retention or writers.
     *
     * @param reader its name
     * @return whether it existed
     */
    public CompletableFuture<Boolean> forget(String reader) {
        Args.given(reader, "reader");
        return Clj.then(() -> FORGET.invoke(log, reader), (Boolean there) -> there);
    }

    /**
     * Returns statistics from the local replica.
     *
     * @return the current state
     */
    public State state() {
        Object state = Clj.call(((IDeref) log)::deref);
        Map<String, Long> behind = new LinkedHashMap<>();
        Clj.<Map<Object, Object>>get(state, "readers")
                .forEach((name, reader) -> behind.put(name.toString(), Clj.number(reader, "behind")));
        return new State(
                Clj.number(state, "count"), Clj.number(state, "bytes"), Clj.numberOr(state, "oldest", 0), behind);
    }
}
