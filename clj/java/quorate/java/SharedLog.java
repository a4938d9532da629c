package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalLong;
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
    private static final IFn READERS = Clj.function("quorate.queues", "readers");
    private static final IFn CONFIGURE = Clj.function("quorate.queues", "configure!");
    private static final IFn OPTIONS = Clj.function("quorate.queues", "options");
    private static final IFn EXISTS = Clj.function("quorate.queues", "exists?");
    private static final IFn DELETE = Clj.function("quorate.queues", "delete!");

    /**
     * Log statistics from the local replica.
     *
     * @param entries the number of retained entries
     * @param bytes their total size
     * @param oldest the first retained offset, or 0 if the log is empty
     * @param behind each reader's lag in entries, by name
     */
    public record State(long entries, long bytes, long oldest, Map<String, Long> behind) {}

    /**
     * A reader's committed position.
     *
     * @param offset the committed offset, if any
     * @param behind the number of retained entries after it
     */
    public record Position(OptionalLong offset, long behind) {
        static Position of(Object reader) {
            return new Position(Clj.optionalNumber(reader, "offset"), Clj.number(reader, "behind"));
        }
    }

    /**
     * A log's stored options.
     *
     * @param keepAge retention by age
     * @param keepEntries retention by number of entries
     * @param keepBytes retention by size
     * @param limit the slowest reader's maximum lag in entries
     * @param limitBytes the same in bytes
     */
    public record Options(
            Optional<Duration> keepAge,
            OptionalLong keepEntries,
            OptionalLong keepBytes,
            OptionalLong limit,
            OptionalLong limitBytes) {
        static Options of(Object options) {
            Object keep = Clj.get(options, "keep");
            Object limit = Clj.get(options, "limit");
            return new Options(
                    Clj.duration(keep, "ms"),
                    Clj.optionalNumber(keep, "count"),
                    Clj.optionalNumber(keep, "bytes"),
                    Clj.optionalNumber(limit, "count"),
                    Clj.optionalNumber(limit, "bytes"));
        }
    }

    private final Object log;
    private final KeySpace keys;
    private final Codec<T> codec;

    private SharedLog(Object log, KeySpace keys, Codec<T> codec) {
        this.log = log;
        this.keys = keys;
        this.codec = codec;
    }

    static <T> SharedLog<T> open(Object store, KeySpace keys, String name, Codec<T> codec, LogOption... options) {
        Option.refuse(options, "pass it to configure", "unlimited", "keepUntilSeen");
        return new SharedLog<>(Clj.call(() -> LOG.invoke(store, keys.key(name), Option.map(options))), keys, codec);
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
     * Like {@link #append(Object)}, but fails with {@link QuorateException.Reason#LOST} unless a lock is still held.
     *
     * @param value the entry
     * @param grant the lock
     * @return its offset once committed, or null in a transaction
     */
    public CompletableFuture<Long> appendWhileHeld(T value, Grant grant) {
        Args.given(value, "value");
        Args.given(grant, "grant");
        return Clj.then(
                () -> APPEND.invoke(log, Bytes.write(codec, value), Clj.map("while", grant.inner())), Long.class::cast);
    }

    /**
     * Opens a reader at its committed offset. A new reader starts at the oldest retained entry.
     *
     * @param name the reader's name. Other readers with this name wait until this one is closed or its process dies
     * @return the reader, which the caller must close
     */
    public LogReader<T> reader(String name) {
        return reader(name, new ReaderOption[0]);
    }

    /**
     * Like {@link #reader(String)}, but a new reader starts at the end of the log.
     *
     * @param name the name of the reader
     * @return the reader, which the caller must close
     */
    public LogReader<T> readerFromNow(String name) {
        return reader(name, ReaderOption.fromNow());
    }

    /**
     * Like {@link #reader(String)}, but a new reader starts at an offset.
     *
     * @param name the name of the reader
     * @param offset as {@link #append} returned it
     * @return the reader, which the caller must close
     */
    public LogReader<T> readerFrom(String name, long offset) {
        return reader(name, ReaderOption.from(offset));
    }

    /**
     * Like {@link #reader(String)}, with options.
     *
     * @param name the name of the reader
     * @param options where a new reader starts, and how it commits
     * @return the reader, which the caller must close
     */
    public LogReader<T> reader(String name, ReaderOption... options) {
        Args.given(name, "name");
        Args.given(options, "options");
        return new LogReader<>(Clj.call(() -> READER.invoke(log, keys.key(name), Option.map(options))), codec);
    }

    /**
     * Lists the readers from the local replica, whether or not they are open.
     *
     * @return their positions by name
     */
    public Map<String, Position> readers() {
        Map<String, Position> positions = new LinkedHashMap<>();
        ((Map<?, ?>) Clj.call(() -> READERS.invoke(log)))
                .forEach((name, reader) -> positions.put(keys.text(name), Position.of(reader)));
        return positions;
    }

    /**
     * Deletes a reader, so that it no longer holds back retention or writers.
     *
     * @param reader its name
     * @return whether it existed
     */
    public CompletableFuture<Boolean> forget(String reader) {
        Args.given(reader, "reader");
        return Clj.then(() -> FORGET.invoke(log, keys.key(reader)), (Boolean there) -> there);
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
                .forEach((name, reader) -> behind.put(keys.text(name), Clj.number(reader, "behind")));
        return new State(
                Clj.number(state, "count"), Clj.number(state, "bytes"), Clj.numberOr(state, "oldest", 0), behind);
    }

    /**
     * Changes the stored options for all processes, creating the log if necessary.
     *
     * @param changes the options to set; the others stay as they are
     * @return the new options, once committed
     */
    public CompletableFuture<Options> configure(LogOption... changes) {
        Args.given(changes, "changes");
        Transactions.outside("configure");
        Option.refuse(changes, "it belongs to a handle, so pass it when opening the log", "timeout");
        return Clj.then(() -> CONFIGURE.invoke(log, Option.map(changes)), Options::of);
    }

    /**
     * Reads the stored options, waiting for a quorum.
     *
     * @return the options in effect
     */
    public Options options() {
        return Options.of(Clj.call(() -> OPTIONS.invoke(log)));
    }

    /**
     * Tests whether the log exists, waiting for a quorum.
     *
     * @return false until it is first written or configured, and after it is deleted
     */
    public boolean exists() {
        return (boolean) Clj.call(() -> EXISTS.invoke(log));
    }

    /**
     * Deletes the log with its entries, readers and options. A later write creates it again.
     *
     * @return whether it existed
     */
    public CompletableFuture<Boolean> delete() {
        Transactions.outside("delete");
        return Clj.then(() -> DELETE.invoke(log), Boolean.class::cast);
    }

    /**
     * Compares the store, name and options with which two handles were opened. The codec does not count.
     *
     * @param other any object
     * @return whether it is such a handle
     */
    @Override
    public boolean equals(Object other) {
        return other instanceof SharedLog<?> that && log == that.log && keys == that.keys;
    }

    @Override
    public int hashCode() {
        return System.identityHashCode(log);
    }
}
