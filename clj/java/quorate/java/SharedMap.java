package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.time.Duration;
import java.util.AbstractMap;
import java.util.Collection;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentMap;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Predicate;

/**
 * A distributed map with string keys, which are EDN text under {@link KvStore#edn}. See {@link KvStore#map}.
 *
 * <p>Reads never block: they use a local cache of the whole map, which includes this process's own writes. The mutators
 * of {@link ConcurrentMap} block until the change is committed, or throw {@link QuorateException}; the {@code Async}
 * variants return immediately. Writes to different keys do not conflict.
 *
 * <p>Every mutator, including those of the views, sees all writes that were acknowledged before it began. Bulk
 * operations such as {@code removeIf} change one entry at a time, unless they run in {@link KvStore#atomically}.
 *
 * <p>Unless the map was opened with an expiry, {@code put} makes an entry permanent. The other mutators, such as
 * {@code compute}, {@code merge} and {@code replace}, keep the expiry that it has.
 *
 * <p>Keys and values must not be null. Two values match if they are equal, or of one class and encoded alike, so a
 * value that was just read matches even without {@code equals}. See {@link Codec#record} for which writes keep the
 * fields that a record does not know.
 *
 * <p>If a value cannot be decoded, only the calls that need it throw, such as {@code get}, {@code compute} and an
 * entry's {@code getValue}. {@code put}, {@code replace(key, value)}, {@code remove(key)} and {@code setValue} take
 * effect, and return null as the previous value. For {@code containsValue} and {@code equals}, it differs from every
 * value, and {@code toString} shows a placeholder.
 *
 * @param <V> the type of the values
 */
public final class SharedMap<V> extends AbstractMap<String, V> implements ConcurrentMap<String, V>, AutoCloseable {
    private static final IFn MAP = Clj.function("quorate.data", "map");

    private final View<Map<String, V>> view;
    private final KeySpace keys;
    private final Codec<V> codec;
    private final MapViews<V> views = new MapViews<>(this);

    private SharedMap(Object ref, KeySpace keys, Codec<V> codec) {
        this.view = new View<>(ref, this::snapshot);
        this.keys = keys;
        this.codec = codec;
    }

    static <V> SharedMap<V> open(Object store, KeySpace keys, String name, Codec<V> codec, DataOption... options) {
        return new SharedMap<>(Clj.call(() -> MAP.invoke(store, keys.key(name), Option.map(options))), keys, codec);
    }

    private MapSnapshot<V> snapshot(Object entries) {
        return new MapSnapshot<>(view.ref, entries, keys, codec);
    }

    MapSnapshot<V> cached() {
        return snapshot(view.raw());
    }

    /** See {@link View#latest}. */
    MapSnapshot<V> latest() {
        return snapshot(view.latest());
    }

    /** An update of one entry. It may be retried; the last run counts. */
    private abstract class Update extends AFn {
        final Object storedKey;
        V before;

        Update(String key) {
            this.storedKey = keys.key(key);
        }

        /** Removes the entry if {@code written} is null. */
        IPersistentMap write(IPersistentMap entries, Object written) {
            if (written == null) {
                return entries.containsKey(storedKey) ? entries.without(storedKey) : entries;
            }
            return entries.assoc(storedKey, written);
        }
    }

    /** An update that depends on the present value. */
    private final class Edit extends Update {
        private final String key;
        private final Predicate<? super V> condition;
        private final BiFunction<String, V, V> change;
        private V after;
        private boolean done;

        Edit(String key, Predicate<? super V> condition, BiFunction<String, V, V> change) {
            super(key);
            this.key = key;
            this.condition = condition;
            this.change = change;
        }

        @Override
        public Object invoke(Object map) {
            IPersistentMap entries = (IPersistentMap) map;
            before = snapshot(entries).read(storedKey);
            done = condition.test(before);
            if (!done) {
                return entries;
            }
            after = change.apply(key, before);
            return write(entries, Bytes.over(codec, entries.valAt(storedKey), Bytes.write(codec, after)));
        }
    }

    /** An update that works even if the present value cannot be decoded. */
    private final class Overwrite extends Update {
        private final Object written;
        private final boolean onlyIfPresent;
        private boolean derived;
        private boolean fresh;

        Overwrite(String key, V value, boolean onlyIfPresent) {
            super(key);
            this.written = Bytes.write(codec, value);
            this.onlyIfPresent = onlyIfPresent;
            this.derived = Transactions.hasRead(view.ref, storedKey);
            this.fresh = value != null && !onlyIfPresent;
        }

        @Override
        public Object invoke(Object map) {
            IPersistentMap entries = (IPersistentMap) map;
            Object stored = Undecodable.orNull(() -> entries.valAt(storedKey));
            before = Undecodable.orNull(() -> Bytes.read(codec, stored));
            if (onlyIfPresent && absent(entries)) {
                return entries;
            }
            // A new entry does not inherit the expiry of the one that it replaces.
            return write(
                    fresh ? entries.without(storedKey) : entries,
                    Bytes.replacing(codec, stored, written, derived));
        }

        /** Clojure can store nil, which counts as no value. */
        private boolean absent(IPersistentMap entries) {
            return Boolean.TRUE.equals(Undecodable.orNull(() -> entries.valAt(storedKey) == null));
        }
    }

    private Edit edit(String key, Predicate<? super V> condition, BiFunction<String, V, V> change) {
        Edit edit = new Edit(key, condition, change);
        view.swap(edit);
        return edit;
    }

    private Edit set(String key, Predicate<? super V> condition, V value) {
        return edit(key, condition, (name, present) -> value);
    }

    private V overwrite(String key, V value, boolean onlyIfPresent) {
        Overwrite overwrite = new Overwrite(key, value, onlyIfPresent);
        view.swap(overwrite);
        return overwrite.before;
    }

    /** Like {@link #put}, for a caller that has the entry. */
    void setValue(String key, V value) {
        Args.given(value, "value");
        Overwrite overwrite = new Overwrite(key, value, false);
        overwrite.derived = true;
        overwrite.fresh = false;
        view.swap(overwrite);
    }

    boolean removeKey(String text, Predicate<MapSnapshot<V>> condition) {
        Object key = keys.key(text);
        boolean[] removed = new boolean[1];
        view.swap(Clj.fn(map -> {
            IPersistentMap entries = (IPersistentMap) map;
            removed[0] = entries.containsKey(key) && condition.test(snapshot(entries));
            return removed[0] ? entries.without(key) : entries;
        }));
        return removed[0];
    }

    private static boolean always(Object value) {
        return true;
    }

    // Reading.

    @Override
    public V get(Object key) {
        return view.get().get(key);
    }

    @Override
    public boolean containsKey(Object key) {
        return view.get().containsKey(key);
    }

    @Override
    public int size() {
        return view.get().size();
    }

    /** Traverses a snapshot. */
    @Override
    public void forEach(BiConsumer<? super String, ? super V> action) {
        view.get().forEach(action);
    }

    @Override
    public boolean containsValue(Object value) {
        return view.get().containsValue(value);
    }

    /** Returns a live, writable view. Each iterator or stream sees a snapshot. */
    @Override
    public Set<Entry<String, V>> entrySet() {
        return views.entries;
    }

    /** Returns a live, writable view, like {@link #entrySet}. It never decodes a value. */
    @Override
    public Set<String> keySet() {
        return views.keys;
    }

    /** Returns a live, writable view, like {@link #entrySet}. */
    @Override
    public Collection<V> values() {
        return views.values;
    }

    @Override
    public boolean equals(Object other) {
        return other == this || view.get().equals(other);
    }

    @Override
    public int hashCode() {
        return view.get().hashCode();
    }

    @Override
    public String toString() {
        return view.get().toString();
    }

    /**
     * Reads the contents linearizably, waiting for a quorum.
     *
     * @param time how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     * @return a snapshot
     */
    public Map<String, V> current(Duration time) {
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
    public Watch watch(BiConsumer<Map<String, V>, Map<String, V>> listener) {
        return view.watch(listener);
    }

    /**
     * Waits until the entries meet a condition.
     *
     * @param condition tests all entries
     * @param time how long to wait
     * @return false if the wait timed out
     */
    public boolean await(Predicate<Map<String, V>> condition, Duration time) {
        return view.await(condition, time);
    }

    // Changing.

    @Override
    public V put(String key, V value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return overwrite(key, value, false);
    }

    @Override
    public V remove(Object key) {
        return key instanceof String text ? overwrite(text, null, false) : null;
    }

    @Override
    public V putIfAbsent(String key, V value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return set(key, Objects::isNull, value).before;
    }

    @Override
    public boolean remove(Object key, Object value) {
        return key instanceof String text
                && set(text, Bytes.matching(codec, value).and(Objects::nonNull), null).done;
    }

    @Override
    public boolean replace(String key, V expected, V value) {
        Args.given(key, "key");
        Args.given(expected, "expected");
        Args.given(value, "value");
        return set(key, Bytes.matching(codec, expected), value).done;
    }

    @Override
    public V replace(String key, V value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return overwrite(key, value, true);
    }

    /**
     * {@inheritDoc}
     *
     * @param change retried on conflict, so it must have no side effects
     */
    @Override
    public V compute(String key, BiFunction<? super String, ? super V, ? extends V> change) {
        Args.given(key, "key");
        Args.given(change, "change");
        return edit(key, SharedMap::always, change::apply).after;
    }

    /**
     * Returns the key's value, computing and storing one if it has none. The lookup is confirmed like a transaction
     * that writes nothing, so it fails in an outage; see {@link KvStore#atomically}.
     *
     * @param create called at most once; its result is discarded if another writer stores a value first
     */
    @Override
    public V computeIfAbsent(String key, Function<? super String, ? extends V> create) {
        Args.given(key, "key");
        Args.given(create, "create");
        V present = view.confirmed(entries -> entries.get(key));
        if (present != null) {
            return present;
        }
        V created = create.apply(key);
        return created == null ? null : Objects.requireNonNullElse(putIfAbsent(key, created), created);
    }

    // The default implementations compare against a value that the function may have mutated.

    @Override
    public V computeIfPresent(String key, BiFunction<? super String, ? super V, ? extends V> change) {
        Args.given(key, "key");
        Args.given(change, "change");
        return edit(key, Objects::nonNull, change::apply).after;
    }

    @Override
    public V merge(String key, V value, BiFunction<? super V, ? super V, ? extends V> change) {
        Args.given(key, "key");
        Args.given(value, "value");
        Args.given(change, "change");
        return edit(key, SharedMap::always, (name, present) -> present == null ? value : change.apply(present, value))
                .after;
    }

    /** Replaces the values one at a time, not atomically. */
    @Override
    public void replaceAll(BiFunction<? super String, ? super V, ? extends V> change) {
        Args.given(change, "change");
        latest().keySet().forEach(key -> computeIfPresent(
                key,
                (name, present) -> Objects.requireNonNull(
                        change.apply(name, present),
                        "The function of replaceAll returned null; use remove to remove a key.")));
    }

    /** Removes all entries, after which the map takes no space in the store. */
    @Override
    public void clear() {
        Clj.waitFor(view.deleted());
    }

    /**
     * Asynchronous {@link #put}.
     *
     * @param key the key
     * @param value its new value
     * @return the previous value, or null, once committed
     */
    public CompletableFuture<V> putAsync(String key, V value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return overwriteAsync(key, value);
    }

    /**
     * Asynchronous {@link #remove(Object)}.
     *
     * @param key the key
     * @return the previous value, or null, once committed
     */
    public CompletableFuture<V> removeAsync(String key) {
        Args.given(key, "key");
        return overwriteAsync(key, null);
    }

    /**
     * Asynchronous {@link #compute}.
     *
     * @param key the key
     * @param change maps the key and its value, or null, to the new value, or to null to remove the key; retried on
     *     conflict
     * @return the new value, or null, once committed
     */
    public CompletableFuture<V> computeAsync(String key, BiFunction<String, V, V> change) {
        Args.given(key, "key");
        Args.given(change, "change");
        Edit edit = new Edit(key, SharedMap::always, change);
        return view.send(edit, done -> edit.after);
    }

    private CompletableFuture<V> overwriteAsync(String key, V value) {
        Overwrite overwrite = new Overwrite(key, value, false);
        return view.send(overwrite, done -> overwrite.before);
    }

    /** Stops listeners and updates, and frees the cache if no other handle uses it. The stored data is kept. */
    @Override
    public void close() {
        view.close();
    }
}
