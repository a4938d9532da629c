package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentSet;
import java.time.Duration;
import java.util.AbstractSet;
import java.util.Iterator;
import java.util.Set;
import java.util.Spliterator;
import java.util.concurrent.CompletableFuture;
import java.util.function.BiConsumer;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.stream.Collectors;

/**
 * A set of texts that all programs of the cluster share. See {@link KvStore#set}.
 *
 * <p>Reading never waits: each program that has opened the set has all of it in memory, with everything that it has written itself. {@link #add}, {@link #remove} and
 * {@link #clear} return when a majority has the change on disk, and throw a {@link QuorateException} if that fails.
 */
public final class SharedSet extends AbstractSet<String> implements AutoCloseable {
    private static final IFn SET = Clj.function("quorate.data", "set");

    private final View<Set<String>> view;

    private SharedSet(Object ref) {
        this.view = new View<>(ref, elements -> ((Set<?>) elements).stream().map(Object::toString).collect(Collectors.toUnmodifiableSet()));
    }

    static SharedSet open(Object store, String name, DataOption... options) {
        return new SharedSet(Clj.call(() -> SET.invoke(store, name, Option.map(options))));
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
        return elements().contains(element);
    }

    /** The elements at this moment. Removing one by the iterator removes it from the set. */
    @Override
    public Iterator<String> iterator() {
        return new Removing<>(view.get().iterator(), Function.identity(), this::remove);
    }

    /** The elements at this moment. */
    @Override
    public Spliterator<String> spliterator() {
        return view.get().spliterator();
    }

    /**
     * The elements that the cluster has now. Waits for a majority.
     *
     * @param time how long to wait; then it fails with {@link QuorateException.Reason#UNAVAILABLE}
     * @return the elements of that moment
     */
    public Set<String> current(Duration time) {
        Args.given(time, "time");
        return view.current(time);
    }

    /**
     * Calls a listener with each later change, in order. Changes that happen at the same time, or faster than the listener, may come as one.
     *
     * @param listener gets all elements before and after; what it throws is logged
     * @return closing it ends the calls
     */
    public Watch watch(BiConsumer<Set<String>, Set<String>> listener) {
        return view.watch(listener);
    }

    /**
     * Waits until the elements meet a condition.
     *
     * @param condition for all elements
     * @param time how long to wait
     * @return false if the time was over before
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

    /** Removes all elements. */
    @Override
    public void clear() {
        Clj.waitFor(view.deleted());
    }

    /**
     * {@link #add}, without waiting.
     *
     * @param element not null
     * @return whether the set lacked it, when a majority has the change on disk
     */
    public CompletableFuture<Boolean> addAsync(String element) {
        Args.given(element, "element");
        boolean[] there = new boolean[1];
        return view.send(Clj.fn(set -> {
            there[0] = ((IPersistentSet) set).contains(element);
            return ((IPersistentSet) set).cons(element);
        }), done -> !there[0]);
    }

    /**
     * {@link #remove}, without waiting.
     *
     * @param element the element
     * @return whether the set had it, when a majority has the change on disk
     */
    public CompletableFuture<Boolean> removeAsync(String element) {
        Args.given(element, "element");
        boolean[] there = new boolean[1];
        return view.send(Clj.fn(set -> {
            there[0] = ((IPersistentSet) set).contains(element);
            return there[0] ? ((IPersistentSet) set).disjoin(element) : set;
        }), done -> there[0]);
    }

    /** Ends the watches. The data stays. */
    @Override
    public void close() {
        view.close();
    }
}
