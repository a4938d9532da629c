package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentSet;
import java.time.Duration;
import java.util.AbstractSet;
import java.util.Collection;
import java.util.Iterator;
import java.util.Set;
import java.util.Spliterator;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/**
 * A distributed set of strings. See {@link KvStore#set}.
 *
 * <p>Reads never block: they use a local cache of the whole set, which includes this process's own writes.
 * The mutators of {@link Set} see all writes that were acknowledged before they began, and block until the change is
 * committed, or throw {@link QuorateException}. Bulk operations such as {@link #removeIf} change one element at a time,
 * unless they run in {@link KvStore#atomically}.
 */
public final class SharedSet extends AbstractSet<String> implements AutoCloseable {
    private static final IFn SET = Clj.function("quorate.data", "set");

    private final View<Set<String>> view;
    private final KeySpace keys;

    private SharedSet(Object ref, KeySpace keys) {
        this.keys = keys;
        this.view = new View<>(ref, this::snapshot);
    }

    private Set<String> snapshot(Object elements) {
        return ((Set<?>) elements).stream().map(keys::text).collect(Collectors.toUnmodifiableSet());
    }

    static SharedSet open(Object store, KeySpace keys, String name, DataOption... options) {
        return new SharedSet(Clj.call(() -> SET.invoke(store, keys.key(name), Option.map(options))), keys);
    }

    private IPersistentSet elements() {
        return (IPersistentSet) view.raw();
    }

    @Override
    public int size() {
        return elements().count();
    }

    @Override
    public boolean contains(Object element) {
        return elements().contains(keys.lookup(element));
    }

    /** Iterates over a snapshot. The iterator's {@code remove} writes through to the set. */
    @Override
    public Iterator<String> iterator() {
        return new Removing<>(view.get().iterator(), Function.identity(), this::remove);
    }

    /** Traverses a snapshot. */
    @Override
    public Spliterator<String> spliterator() {
        return view.get().spliterator();
    }

    /**
     * Reads the contents linearizably, waiting for a quorum.
     *
     * @param time how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     * @return a snapshot
     */
    public Set<String> current(Duration time) {
        Args.given(time, "time");
        return view.current(time);
    }

    /**
     * Returns how long ago the cache was last known to be current; see {@link View#staleness}.
     *
     * @return an upper bound on the age of the cached contents
     */
    public Duration staleness() {
        return view.staleness();
    }

    /**
     * Calls a listener for each later change, in order. Changes may be coalesced if they are concurrent or the listener
     * is slow.
     *
     * @param listener receives the old and new contents; its exceptions are logged
     * @return a handle that removes the listener
     */
    public Watch watch(BiConsumer<Set<String>, Set<String>> listener) {
        return view.watch(listener);
    }

    /**
     * Waits until the elements meet a condition.
     *
     * @param condition tests all elements
     * @param time how long to wait
     * @return false if the wait timed out
     */
    public boolean await(Predicate<Set<String>> condition, Duration time) {
        return view.await(condition, time);
    }

    @Override
    public boolean add(String element) {
        return Clj.waitFor(addAsync(element));
    }

    @Override
    public boolean remove(Object element) {
        return element instanceof String text && Clj.waitFor(removeAsync(text));
    }

    @Override
    public boolean removeIf(Predicate<? super String> condition) {
        Args.given(condition, "condition");
        return Removals.each(snapshot(view.latest()), element -> condition.test(element) && remove(element));
    }

    @Override
    public boolean removeAll(Collection<?> unwanted) {
        return Removals.all(this, unwanted);
    }

    @Override
    public boolean retainAll(Collection<?> wanted) {
        Args.given(wanted, "wanted");
        return removeIf(element -> !wanted.contains(element));
    }

    /** Removes all elements. */
    @Override
    public void clear() {
        Clj.waitFor(view.deleted());
    }

    /**
     * Asynchronous {@link #add}.
     *
     * @param element not null
     * @return whether the set changed, once committed
     */
    public CompletableFuture<Boolean> addAsync(String element) {
        Args.given(element, "element");
        Object key = keys.key(element);
        boolean[] there = new boolean[1];
        return view.send(
                Clj.fn(set -> {
                    there[0] = ((IPersistentSet) set).contains(key);
                    return ((IPersistentSet) set).cons(key);
                }),
                done -> !there[0]);
    }

    /**
     * Asynchronous {@link #remove}.
     *
     * @param element the element
     * @return whether the set changed, once committed
     */
    public CompletableFuture<Boolean> removeAsync(String element) {
        Args.given(element, "element");
        Object key = keys.key(element);
        boolean[] there = new boolean[1];
        return view.send(
                Clj.fn(set -> {
                    there[0] = ((IPersistentSet) set).contains(key);
                    return there[0] ? ((IPersistentSet) set).disjoin(key) : set;
                }),
                done -> there[0]);
    }

    /** Stops listeners and updates, and frees the cache if no other handle uses it. The stored data is kept. */
    @Override
    public void close() {
        view.close();
    }
}
