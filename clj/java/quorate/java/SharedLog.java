package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.concurrent.CompletableFuture;

/**
 * A log that many readers follow, each at its own pace. See {@link KvStore#log}.
 *
 * @param <T> the type of the entries
 */
public final class SharedLog<T> {
    private static final IFn LOG = Clj.function("quorate.queues", "log");
    private static final IFn APPEND = Clj.function("quorate.queues", "append!");
    private static final IFn READER = Clj.function("quorate.queues", "reader");
    private static final IFn FORGET = Clj.function("quorate.queues", "forget!");

    /**
     * What is in a log, as this program knows it.
     *
     * @param entries that are there
     * @param bytes of these
     * @param oldest the first offset that is there; 0 if there is none
     * @param behind how many entries each reader has not seen, by its name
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
     * Appends an entry. To keep an order, wait for each.
     *
     * @param value the entry
     * @return its offset, when a majority has it on disk; offsets grow, and have gaps. Null in a transaction, see {@link KvStore#atomically}
     */
    public CompletableFuture<Long> append(T value) {
        Args.given(value, "value");
        return Clj.then(() -> APPEND.invoke(log, Bytes.write(codec, value)), (Long offset) -> offset);
    }

    /**
     * A reader, which goes on where one of that name was, in whichever program. A new one begins with the first entry that is there.
     *
     * @param name of the reader. Only one at a time reads; others of the same name wait until it is closed, or its program dies
     * @return the reader; close it
     */
    public LogReader<T> reader(String name) {
        Args.given(name, "name");
        return reader(name, Clj.key("start"));
    }

    /**
     * Like {@link #reader(String)}; a new one begins with what is appended from now on.
     *
     * @param name of the reader
     * @return the reader; close it
     */
    public LogReader<T> readerFromNow(String name) {
        Args.given(name, "name");
        return reader(name, Clj.key("now"));
    }

    /**
     * Like {@link #reader(String)}; a new one begins at an offset.
     *
     * @param name of the reader
     * @param offset as {@link #append} returned it
     * @return the reader; close it
     */
    public LogReader<T> readerFrom(String name, long offset) {
        Args.given(name, "name");
        return reader(name, Args.atLeast(0, offset, "offset"));
    }

    private LogReader<T> reader(String name, Object from) {
        return new LogReader<>(Clj.call(() -> READER.invoke(log, name, Clj.map("from", from))), codec);
    }

    /**
     * Ends a reader for good: nothing waits for it any more.
     *
     * @param reader its name
     * @return whether there was one
     */
    public CompletableFuture<Boolean> forget(String reader) {
        Args.given(reader, "reader");
        return Clj.then(() -> FORGET.invoke(log, reader), (Boolean there) -> there);
    }

    /**
     * What is in the log, without asking others.
     *
     * @return the state of this moment
     */
    public State state() {
        Object state = Clj.call(((IDeref) log)::deref);
        Map<String, Long> behind = new LinkedHashMap<>();
        Clj.<Map<Object, Object>>get(state, "readers").forEach((name, reader) -> behind.put(name.toString(), Clj.number(reader, "behind")));
        return new State(Clj.number(state, "count"), Clj.number(state, "bytes"), Clj.number(state, "oldest"), behind);
    }
}
