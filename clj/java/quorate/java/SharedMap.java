package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import java.time.Duration;
import java.util.AbstractCollection;
import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.Arrays;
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

/**
 * A distributed map with string keys, which are EDN text under {@link KvStore#edn}. See {@link KvStore#map}.
 *
 * <p>Reads never block: they use a local cache of the whole map, which includes this process's own writes. The mutators
 * of {@link ConcurrentMap} block until the change is committed, or throw {@link QuorateException}; the {@code Async}
 * variants return immediately. Writes to different keys do not conflict.
 *
 * <p>Keys and values must not be null.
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

    /** A codec's exception propagates unchanged, so the key is attached as a suppressed exception. */
    private static <V> V decode(Codec<V> codec, IPersistentMap entries, Object key) {
        Object stored = Clj.call(() -> entries.valAt(key));
        try {
            return Bytes.read(codec, stored);
        } catch (RuntimeException failure) {
            failure.addSuppressed(QuorateException.undecodable(
                    "The value of \"" + key + "\" cannot be decoded; fix the codec, or call keySet().remove(key)."));
            throw failure;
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
                        return new SimpleImmutableEntry<>(keys.text(key), decode(codec, entries, key));
                    });
                }
            };
        }
    }

    /** A conditional update of one entry. It may be retried; the last run counts. */
    private final class Edit extends AFn {
        private final String key;
        private final Object storedKey;
        private final Predicate<V> condition;
        private final BiFunction<String, V, V> change;
        private V before;
        private V after;
        private boolean done;

        Edit(String key, Predicate<V> condition, BiFunction<String, V, V> change) {
            this.key = key;
            this.storedKey = keys.key(key);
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
            if (after == null) {
                return entries.containsKey(storedKey) ? entries.without(storedKey) : entries;
            }
            return entries.assoc(storedKey, Bytes.write(codec, after));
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

    private boolean removeKey(String text) {
        Object key = keys.key(text);
        boolean[] existed = new boolean[1];
        view.swap(Clj.fn(map -> {
            existed[0] = ((IPersistentMap) map).containsKey(key);
            return existed[0] ? ((IPersistentMap) map).without(key) : map;
        }));
        return existed[0];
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
                        view.get().entrySet().iterator(),
                        entry -> new Writing(entry.getKey(), entry.getValue()),
                        entry -> removeKey(entry.getKey()));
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

    /**
     * Skips entries changed since they were tested. Compares bytes, because values may not implement {@code equals}.
     */
    private boolean removeWhere(Predicate<? super Entry<String, V>> condition) {
        boolean removed = false;
        for (Entry<String, V> entry : view.get().entrySet()) {
            if (condition.test(entry)) {
                byte[] tested = encoded(entry.getValue());
                removed |= edit(
                                entry.getKey(),
                                present -> Arrays.equals(tested, encoded(present)),
                                (name, present) -> null)
                        .done;
            }
        }
        return removed;
    }

    private byte[] encoded(V value) {
        return value == null ? null : codec.encode(value).clone();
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
    private final class Writing extends SimpleEntry<String, V> {
        private static final long serialVersionUID = 1;

        Writing(String key, V value) {
            super(key, value);
        }

        @Override
        public V setValue(V value) {
            put(getKey(), value);
            return super.setValue(value);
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
        return set(key, SharedMap::always, value).before;
    }

    @Override
    public V remove(Object key) {
        return key instanceof String text ? edit(text, SharedMap::always, (name, present) -> null).before : null;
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
        return set(key, Objects::nonNull, value).before;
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
        // Copied, because the caller may mutate it before it is used.
        V copy = Bytes.read(codec, Bytes.write(codec, value));
        return editAsync(key, (name, present) -> copy).thenApply(edit -> edit.before);
    }

    /**
     * Asynchronous {@link #remove(Object)}.
     *
     * @param key the key
     * @return the previous value, or null, once committed
     */
    public CompletableFuture<V> removeAsync(String key) {
        Args.given(key, "key");
        return editAsync(key, (name, present) -> null).thenApply(edit -> edit.before);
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
        return editAsync(key, change).thenApply(edit -> edit.after);
    }

    private CompletableFuture<Edit> editAsync(String key, BiFunction<String, V, V> change) {
        Edit edit = new Edit(key, SharedMap::always, change);
        return view.send(edit, done -> edit);
    }

    /** Stops listeners and updates, and frees the cache if no other handle uses it. The stored data is kept. */
    @Override
    public void close() {
        view.close();
    }
}
