package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import java.util.AbstractCollection;
import java.util.AbstractMap;
import java.util.AbstractSet;
import java.util.Collection;
import java.util.Iterator;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.BiConsumer;
import java.util.function.Predicate;
import java.util.stream.Stream;
import quorate.impl.fields.Identities;

/**
 * The entries of a {@link SharedMap} at one moment. Only methods that return a value throw if it is undecodable. For
 * the others, it differs from every value.
 */
final class MapSnapshot<V> extends AbstractMap<String, V> {
    private final Object ref;
    private final IPersistentMap entries;
    private final KeySpace keys;
    private final Codec<V> codec;

    MapSnapshot(Object ref, Object entries, KeySpace keys, Codec<V> codec) {
        this.ref = ref;
        this.entries = (IPersistentMap) entries;
        this.keys = keys;
        this.codec = codec;
    }

    private V decode(Object storedKey) {
        return Undecodable.read(codec, Clj.call(() -> entries.valAt(storedKey)), storedKey, "put or remove");
    }

    /** Decodes a value for the application. */
    V read(Object storedKey) {
        Transactions.noteRead(ref, storedKey);
        return decode(storedKey);
    }

    /** Decodes a value to compare or print it. */
    private Object peek(Object storedKey) {
        return Undecodable.orPlaceholder(() -> decode(storedKey));
    }

    /** The stored form, since values may be undecodable or lack {@code equals}. Null if Clojure cannot decode it. */
    Object contents(String key) {
        return Undecodable.orNull(() -> Identities.comparable(entries.valAt(keys.key(key))));
    }

    /** An entry that decodes its value on demand, so that iterating gets past an undecodable one. */
    static class Lazy<V> implements Entry<String, V> {
        private final MapSnapshot<V> snapshot;
        private final Object storedKey;
        private final String key;
        volatile V value;

        private Lazy(MapSnapshot<V> snapshot, Object storedKey) {
            this.snapshot = snapshot;
            this.storedKey = storedKey;
            this.key = snapshot.keys.text(storedKey);
        }

        Lazy(Lazy<V> entry) {
            this(entry.snapshot, entry.storedKey);
        }

        @Override
        public String getKey() {
            return key;
        }

        @Override
        public V getValue() {
            Transactions.noteRead(snapshot.ref, storedKey);
            if (value == null) {
                value = snapshot.decode(storedKey);
            }
            return value;
        }

        /** The value, or a placeholder if it is undecodable. */
        @SuppressWarnings("unchecked")
        Object peek() {
            Object found = value == null ? snapshot.peek(storedKey) : value;
            // The hash of a value without equals must not change from call to call.
            if (value == null && !Undecodable.isPlaceholder(found)) {
                value = (V) found;
            }
            return found;
        }

        @Override
        public V setValue(V changed) {
            throw new UnsupportedOperationException("A snapshot cannot be changed; call put on the map itself.");
        }

        @Override
        public boolean equals(Object other) {
            return other == this
                    || other instanceof Entry<?, ?> entry
                            && key.equals(entry.getKey())
                            && Objects.equals(peek(), valueOf(entry));
        }

        @Override
        public int hashCode() {
            return key.hashCode() ^ Objects.hashCode(peek());
        }

        @Override
        public String toString() {
            return key + "=" + peek();
        }
    }

    private static Object valueOf(Entry<?, ?> entry) {
        return entry instanceof Lazy<?> lazy ? lazy.peek() : entry.getValue();
    }

    /** The elements of {@link #entrySet}. */
    Iterator<Lazy<V>> iterator() {
        return Clj.iterator(RT.keys(entries), key -> new Lazy<>(this, key));
    }

    private Stream<Lazy<V>> stream() {
        return entrySet().stream().map(entry -> (Lazy<V>) entry);
    }

    @Override
    public V get(Object key) {
        return read(keys.lookup(key));
    }

    @Override
    public boolean containsKey(Object key) {
        return entries.containsKey(keys.lookup(key));
    }

    @Override
    public boolean containsValue(Object value) {
        return keysOf(value).findAny().isPresent();
    }

    /** The keys that have {@code value}. */
    Stream<String> keysOf(Object value) {
        Predicate<Object> matches = Bytes.matching(codec, value);
        return stream().filter(entry -> matches.test(entry.peek())).map(Lazy::getKey);
    }

    /** The inherited version would take a codec's IllegalStateException for a concurrent removal. */
    @Override
    public void forEach(BiConsumer<? super String, ? super V> action) {
        Args.given(action, "action");
        entrySet().forEach(entry -> action.accept(entry.getKey(), entry.getValue()));
    }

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
            public boolean contains(Object element) {
                return element instanceof Entry<?, ?> entry
                        && containsKey(entry.getKey())
                        && Bytes.matching(codec, valueOf(entry)).test(peek(keys.lookup(entry.getKey())));
            }

            @Override
            public Iterator<Entry<String, V>> iterator() {
                return Clj.iterator(RT.keys(entries), key -> new Lazy<>(MapSnapshot.this, key));
            }
        };
    }

    @Override
    public Collection<V> values() {
        return new AbstractCollection<>() {
            @Override
            public int size() {
                return entries.count();
            }

            @Override
            public boolean contains(Object value) {
                return containsValue(value);
            }

            @Override
            public Iterator<V> iterator() {
                return Clj.iterator(RT.keys(entries), MapSnapshot.this::read);
            }

            @Override
            public String toString() {
                return MapSnapshot.this.stream().map(Lazy::peek).toList().toString();
            }
        };
    }

    @Override
    public boolean equals(Object other) {
        return other == this
                || other instanceof Map<?, ?> map
                        && map.size() == size()
                        && stream().allMatch(entry -> has(map, entry.getKey(), entry.peek()));
    }

    /** The other map may have undecodable values too, or reject strings as keys. */
    private static boolean has(Map<?, ?> map, String key, Object value) {
        return Objects.equals(value, Undecodable.orPlaceholder(() -> map.get(key)))
                && (value != null || map.containsKey(key));
    }

    @Override
    public int hashCode() {
        return entrySet().hashCode();
    }

    @Override
    public String toString() {
        String list = entrySet().toString();
        return "{" + list.substring(1, list.length() - 1) + "}";
    }
}
