package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import java.time.Duration;
import java.util.AbstractCollection;
import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.Collection;
import java.util.Iterator;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentMap;
import java.util.function.BiConsumer;
import java.util.function.BiFunction;
import java.util.function.Function;
import java.util.function.Predicate;
import java.util.function.Supplier;

/**
 * A distributed map with string keys, which are EDN text under {@link KvStore#edn}. See {@link KvStore#map}.
 *
 * <p>Reads never block: they use a local cache of the whole map, which includes this process's own writes. The mutators
 * of {@link ConcurrentMap} block until the change is committed, or throw {@link QuorateException}; the {@code Async}
 * variants return immediately. Writes to different keys do not conflict.
 *
 * <p>Keys and values must not be null. Writes keep the fields that {@link Codec#record} does not know, and comparisons
 * ignore them.
 *
 * <p>If a value cannot be decoded, only the calls that need it throw, such as {@code get}, {@code compute} and an
 * entry's {@code getValue}. {@code put}, {@code replace(key, value)}, {@code remove(key)} and {@code setValue} take
 * effect, and return null as the previous value.
 *
 * @param <V> the type of the values
 */
public final class SharedMap<V> extends AbstractMap<String, V> implements ConcurrentMap<String, V>, AutoCloseable {
    private static final IFn MAP = Clj.function("quorate.data", "map");

    private final View<Map<String, V>> view;
    private final KeySpace keys;
    private final Codec<V> codec;

    private SharedMap(Object ref, KeySpace keys, Codec<V> codec) {
        this.view = new View<>(ref, entries -> new Snapshot<>((IPersistentMap) entries, keys, codec));
        this.keys = keys;
        this.codec = codec;
    }

    static <V> SharedMap<V> open(Object store, KeySpace keys, String name, Codec<V> codec, DataOption... options) {
        return new SharedMap<>(Clj.call(() -> MAP.invoke(store, keys.key(name), Option.map(options))), keys, codec);
    }

    private static <V> V decode(Codec<V> codec, IPersistentMap entries, Object key) {
        return Undecodable.read(codec, Clj.call(() -> entries.valAt(key)), key, "put or remove");
    }

    /** An entry that decodes its value on demand, so that iterating gets past an undecodable one. */
    private static class Lazy<V> implements Entry<String, V> {
        private final String key;
        private final Supplier<V> decode;
        volatile V value;

        Lazy(String key, Supplier<V> decode) {
            this.key = key;
            this.decode = decode;
        }

        @Override
        public String getKey() {
            return key;
        }

        @Override
        public V getValue() {
            if (value == null) {
                value = decode.get();
            }
            return value;
        }

        @Override
        public V setValue(V changed) {
            throw new UnsupportedOperationException("A snapshot cannot be changed; call put on the map itself.");
        }

        @Override
        public boolean equals(Object other) {
            return other instanceof Entry<?, ?> entry
                    && key.equals(entry.getKey())
                    && Objects.equals(getValue(), entry.getValue());
        }

        @Override
        public int hashCode() {
            return key.hashCode() ^ Objects.hashCode(getValue());
        }

        @Override
        public String toString() {
            return key + "=" + getValue();
        }
    }

    /** The entries at one moment. */
    private static final class Snapshot<V> extends AbstractMap<String, V> {
        private final IPersistentMap entries;
        private final KeySpace keys;
        private final Codec<V> codec;

        Snapshot(IPersistentMap entries, KeySpace keys, Codec<V> codec) {
            this.entries = entries;
            this.keys = keys;
            this.codec = codec;
        }

        @Override
        public V get(Object key) {
            return decode(codec, entries, keys.lookup(key));
        }

        @Override
        public boolean containsKey(Object key) {
            return entries.containsKey(keys.lookup(key));
        }

        /** The inherited version would take a codec's IllegalStateException for a concurrent removal. */
        @Override
        public void forEach(BiConsumer<? super String, ? super V> action) {
            Args.given(action, "action");
            entrySet().forEach(entry -> action.accept(entry.getKey(), entry.getValue()));
        }

        /** The inherited version would decode the values. */
        @Override
        public Set<String> keySet() {
            return new AbstractSet<>() {
                @Override
                public int size() {
                    return entries.count();
                }

                @Override
                public boolean contains(Object key) {
                    return containsKey(key);
                }

                @Override
                public Iterator<String> iterator() {
                    return Clj.iterator(RT.keys(entries), keys::text);
                }
            };
        }

        @Override
        public Set<Entry<String, V>> entrySet() {
            return new AbstractSet<>() {
                @Override
                public int size() {
                    return entries.count();
                }

                @Override
                public Iterator<Entry<String, V>> iterator() {
                    return Clj.iterator(entries, entry -> {
                        Object key = ((Entry<?, ?>) entry).getKey();
                        return new Lazy<>(keys.text(key), () -> decode(codec, entries, key));
                    });
                }
            };
        }
    }

    /** An update of one entry. It may be retried; the last run counts. */
    private abstract class Update extends AFn {
        final Object storedKey;
        V before;

        Update(String key) {
            this.storedKey = keys.key(key);
        }

        /** Removes the entry if {@code written} is null. Having read {@code stored} guards the write. */
        IPersistentMap write(IPersistentMap entries, Object stored, Object written) {
            if (written == null) {
                return entries.containsKey(storedKey) ? entries.without(storedKey) : entries;
            }
            return entries.assoc(storedKey, Bytes.over(codec, stored, written));
        }
    }

    /** An update that depends on the present value. */
    private final class Edit extends Update {
        private final String key;
        private final Predicate<V> condition;
        private final BiFunction<String, V, V> change;
        private V after;
        private boolean done;

        Edit(String key, Predicate<V> condition, BiFunction<String, V, V> change) {
            super(key);
            this.key = key;
            this.condition = condition;
            this.change = change;
        }

        @Override
        public Object invoke(Object map) {
            IPersistentMap entries = (IPersistentMap) map;
            before = decode(codec, entries, storedKey);
            done = condition.test(before);
            if (!done) {
                return entries;
            }
            after = change.apply(key, before);
            return write(entries, entries.valAt(storedKey), Bytes.write(codec, after));
        }
    }

    /** An update that works even if the present value cannot be decoded. */
    private final class Overwrite extends Update {
        private final Object written;
        private final boolean onlyIfPresent;

        Overwrite(String key, V value, boolean onlyIfPresent) {
            super(key);
            this.written = Bytes.write(codec, value);
            this.onlyIfPresent = onlyIfPresent;
        }

        @Override
        public Object invoke(Object map) {
            IPersistentMap entries = (IPersistentMap) map;
            Object stored = Undecodable.orNull(() -> entries.valAt(storedKey));
            before = Undecodable.orNull(() -> Bytes.read(codec, stored));
            return onlyIfPresent && absent(entries) ? entries : write(entries, stored, written);
        }

        /** Clojure can store nil, which counts as no value. */
        private boolean absent(IPersistentMap entries) {
            return Boolean.TRUE.equals(Undecodable.orNull(() -> entries.valAt(storedKey) == null));
        }
    }

    private Edit edit(String key, Predicate<V> condition, BiFunction<String, V, V> change) {
        Edit edit = new Edit(key, condition, change);
        view.swap(edit);
        return edit;
    }

    private Edit set(String key, Predicate<V> condition, V value) {
        return edit(key, condition, (name, present) -> value);
    }

    private V overwrite(String key, V value, boolean onlyIfPresent) {
        Overwrite overwrite = new Overwrite(key, value, onlyIfPresent);
        view.swap(overwrite);
        return overwrite.before;
    }

    private boolean removeKey(String text) {
        return removeKey(keys.key(text), SharedMap::always);
    }

    private boolean removeKey(Object key, Predicate<IPersistentMap> condition) {
        boolean[] removed = new boolean[1];
        view.swap(Clj.fn(map -> {
            IPersistentMap entries = (IPersistentMap) map;
            removed[0] = entries.containsKey(key) && condition.test(entries);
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

    /** Compares arrays by their elements. */
    @Override
    public boolean containsValue(Object value) {
        return view.get().values().stream().anyMatch(present -> Objects.deepEquals(present, value));
    }

    /** Returns a live, writable view. Each iterator or stream sees a snapshot. */
    @Override
    public Set<Entry<String, V>> entrySet() {
        return new Part<>() {
            @Override
            public Iterator<Entry<String, V>> iterator() {
                return new Removing<>(
                        view.get().entrySet().iterator(), Writing::new, entry -> removeKey(entry.getKey()));
            }

            @Override
            public boolean contains(Object element) {
                return element instanceof Entry<?, ?> entry
                        && entry.getValue() != null
                        && Objects.deepEquals(get(entry.getKey()), entry.getValue());
            }

            @Override
            public boolean remove(Object element) {
                return element instanceof Entry<?, ?> entry && SharedMap.this.remove(entry.getKey(), entry.getValue());
            }

            @Override
            public boolean removeIf(Predicate<? super Entry<String, V>> condition) {
                return removeWhere(condition);
            }
        };
    }

    /** Returns a live, writable view, like {@link #entrySet}. It never decodes a value. */
    @Override
    public Set<String> keySet() {
        return new Part<>() {
            @Override
            public Iterator<String> iterator() {
                return new Removing<>(view.get().keySet().iterator(), Function.identity(), this::remove);
            }

            @Override
            public boolean contains(Object key) {
                return containsKey(key);
            }

            @Override
            public boolean remove(Object key) {
                return key instanceof String text && removeKey(text);
            }
        };
    }

    /** Returns a live, writable view, like {@link #entrySet}. */
    @Override
    public Collection<V> values() {
        Collection<V> all = super.values();
        return new AbstractCollection<>() {
            @Override
            public int size() {
                return all.size();
            }

            @Override
            public Iterator<V> iterator() {
                return all.iterator();
            }

            @Override
            public Spliterator<V> spliterator() {
                return view.get().values().spliterator();
            }

            @Override
            public boolean contains(Object value) {
                return containsValue(value);
            }

            @Override
            public void clear() {
                keySet().clear();
            }

            @Override
            public boolean remove(Object value) {
                return entrySet().stream()
                        .anyMatch(entry -> Objects.deepEquals(entry.getValue(), value)
                                && SharedMap.this.remove(entry.getKey(), value));
            }

            @Override
            public boolean removeIf(Predicate<? super V> condition) {
                return removeWhere(entry -> condition.test(entry.getValue()));
            }
        };
    }

    /** Skips entries changed since they were tested. */
    private boolean removeWhere(Predicate<? super Entry<String, V>> condition) {
        boolean removed = false;
        IPersistentMap tested = (IPersistentMap) view.raw();
        for (Entry<String, V> entry : new Snapshot<>(tested, keys, codec).entrySet()) {
            if (condition.test(entry)) {
                Object key = keys.key(entry.getKey());
                Object contents = contents(tested, key);
                removed |= removeKey(key, entries -> Objects.equals(contents, contents(entries, key)));
            }
        }
        return removed;
    }

    /** The stored form, since values may be undecodable or lack {@code equals}. Null if Clojure cannot decode it. */
    private static Object contents(IPersistentMap entries, Object key) {
        return Undecodable.orNull(() -> Identities.comparable(entries.valAt(key)));
    }

    /** The keys or the entries. */
    private abstract class Part<E> extends AbstractSet<E> {
        @Override
        public int size() {
            return SharedMap.this.size();
        }

        /** The inherited version would take the size and the elements from different snapshots. */
        @Override
        public Spliterator<E> spliterator() {
            return Spliterators.spliteratorUnknownSize(iterator(), Spliterator.DISTINCT | Spliterator.NONNULL);
        }
    }

    /** An entry whose {@code setValue} changes the map. */
    private final class Writing extends Lazy<V> {
        Writing(Entry<String, V> entry) {
            super(entry.getKey(), entry::getValue);
        }

        @Override
        public V setValue(V changed) {
            put(getKey(), changed);
            V before = Undecodable.orNull(this::getValue);
            value = changed;
            return before;
        }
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
                && edit(text, present -> present != null && Objects.deepEquals(present, value), (name, present) -> null)
                        .done;
    }

    @Override
    public boolean replace(String key, V expected, V value) {
        Args.given(key, "key");
        Args.given(expected, "expected");
        Args.given(value, "value");
        return set(key, present -> Objects.deepEquals(present, expected), value).done;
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
        keySet().forEach(key -> computeIfPresent(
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
