package quorate.java;

import clojure.lang.IFn;
import java.util.Iterator;
import java.util.List;
import java.util.Optional;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Function;
import java.util.stream.Stream;
import java.util.stream.StreamSupport;

/**
 * Lists and inspects what a store contains, without opening or creating anything. The methods block, and omit names
 * that are not strings, except under {@link KvStore#edn}. See {@link KvStore#catalog}.
 */
public final class Catalog {
    private static final IFn QUEUES = Clj.function("quorate.queues", "queues");
    private static final IFn LOGS = Clj.function("quorate.queues", "logs");
    private static final IFn LOCKS = Clj.function("quorate.locks", "locks");
    private static final IFn LOCK_INFO = Clj.function("quorate.locks", "info");
    private static final IFn NAMES = Clj.function("quorate.data", "names");
    private static final IFn DATA_INFO = Clj.function("quorate.data", "info");
    private static final IFn OPENED = Clj.function("quorate.data", "opened");
    private static final IFn WATCHES = Clj.function("quorate.kv", "watches");
    private static final IFn DECLARED = Clj.function("quorate.kv", "declared");

    /**
     * The state of a lock or role.
     *
     * @param holders empty if it is free; a semaphore can have several
     * @param waiters in the order in which they will be served
     */
    public record LockInfo(List<Leader> holders, List<Leader> waiters) {}

    /**
     * What is stored under a name.
     *
     * @param hasValue whether it is the key of a value or counter
     * @param entries the number of map entries or set elements
     */
    public record DataInfo(boolean hasValue, long entries) {}

    /**
     * A key prefix whose size the store tracks, for a queue, log, map or set. At most 4,096 exist at a time.
     *
     * @param prefix the prefix, as Clojure prints it
     * @param keys the number of its keys
     * @param bytes their total size
     */
    public record Declaration(String prefix, long keys, long bytes) {
        static Declaration of(Object found) {
            return new Declaration(Clj.text(found, "prefix"), Clj.number(found, "count"), Clj.number(found, "bytes"));
        }
    }

    private final Object store;
    private final KeySpace keys;

    Catalog(Object store, KeySpace keys) {
        this.store = store;
        this.keys = keys;
    }

    private Stream<String> strings(IFn list, Function<Object, Object> name) {
        Iterator<Object> names = Clj.iterator(Clj.call(() -> list.invoke(store)), name);
        return StreamSupport.stream(Spliterators.spliteratorUnknownSize(names, Spliterator.ORDERED), false)
                .filter(keys::shows)
                .map(keys::text);
    }

    /**
     * Lists the queues.
     *
     * @return their names, in order
     */
    public List<String> queues() {
        return strings(QUEUES, Function.identity()).toList();
    }

    /**
     * Lists the logs.
     *
     * @return their names, in order
     */
    public List<String> logs() {
        return strings(LOGS, Function.identity()).toList();
    }

    /**
     * Lists the locks and roles that are held or awaited.
     *
     * @return their names, in order
     */
    public List<String> locks() {
        return strings(LOCKS, Function.identity()).toList();
    }

    /**
     * Inspects a lock or role.
     *
     * @param name its name
     * @return its holders and waiters
     */
    public LockInfo lock(String name) {
        Args.given(name, "name");
        Object info = Clj.call(() -> LOCK_INFO.invoke(store, keys.key(name)));
        Function<Object, Leader> party = entry -> Leader.of(entry).orElseThrow();
        return new LockInfo(Clj.list(Clj.get(info, "holders"), party), Clj.list(Clj.get(info, "waiters"), party));
    }

    /**
     * Lists the keys, values, counters, maps and sets.
     *
     * @return their names, read page by page; the stream needs no closing
     */
    public Stream<String> names() {
        return strings(NAMES, Function.identity());
    }

    /**
     * Inspects a value, counter, map or set.
     *
     * @param name its name
     * @return empty if nothing is stored under it
     */
    public Optional<DataInfo> data(String name) {
        Args.given(name, "name");
        return Optional.ofNullable(Clj.call(() -> DATA_INFO.invoke(store, keys.key(name))))
                .map(info -> new DataInfo(Clj.truth(info, "atom?"), Clj.number(info, "keys")));
    }

    /**
     * Lists the values, counters, maps and sets that this server caches. Closing the last handle frees a cache.
     *
     * @return their names
     */
    public List<String> opened() {
        return strings(OPENED, cache -> Clj.get(cache, "name")).toList();
    }

    /**
     * Lists this server's open key watches.
     *
     * @return the prefix of each, oldest first
     */
    public List<String> watches() {
        return strings(WATCHES, watch -> Clj.get(watch, "key")).toList();
    }

    /**
     * Lists all declared prefixes. Deleting a queue or log, or clearing a map or set, frees its declaration.
     *
     * @return the declarations, in order
     */
    public List<Declaration> declarations() {
        return Clj.waitFor(Clj.then(() -> DECLARED.invoke(store), all -> Clj.list(all, Declaration::of)));
    }
}
