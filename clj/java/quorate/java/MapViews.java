package quorate.java;

import java.util.AbstractCollection;
import java.util.AbstractSet;
import java.util.Collection;
import java.util.Iterator;
import java.util.Map;
import java.util.Map.Entry;
import java.util.Objects;
import java.util.Set;
import java.util.Spliterator;
import java.util.Spliterators;
import java.util.function.Function;
import java.util.function.Predicate;
import quorate.java.MapSnapshot.Lazy;

/** The live views of a {@link SharedMap}. They read the cache, but choose what to remove from the latest entries. */
final class MapViews<V> {
    final Set<String> keys = new Keys();
    final Set<Entry<String, V>> entries = new Entries();
    final Collection<V> values = new Values();

    private final SharedMap<V> map;

    MapViews(SharedMap<V> map) {
        this.map = map;
    }

    /** Skips entries changed since they were tested. */
    private boolean removeWhere(Predicate<? super Lazy<V>> condition) {
        MapSnapshot<V> tested = map.latest();
        return Removals.each(tested::iterator, entry -> {
            if (!condition.test(entry)) {
                return false;
            }
            String key = entry.getKey();
            Object contents = tested.contents(key);
            return map.removeKey(key, now -> Objects.equals(contents, now.contents(key)));
        });
    }

    private <E> Iterator<E> iterator(Function<Lazy<V>, E> shown) {
        return new Removing<>(map.cached().iterator(), shown, entry -> keys.remove(entry.getKey()));
    }

    /** The keys or the entries. */
    private abstract class Part<E> extends AbstractSet<E> {
        @Override
        public int size() {
            return map.size();
        }

        /** The inherited version would take the size and the elements from different snapshots. */
        @Override
        public Spliterator<E> spliterator() {
            return Spliterators.spliteratorUnknownSize(iterator(), Spliterator.DISTINCT | Spliterator.NONNULL);
        }

        /** Unlike the map's own {@code clear}, this can take part in a transaction. */
        @Override
        public void clear() {
            keys.removeIf(key -> true);
        }
    }

    private final class Keys extends Part<String> {
        @Override
        public Iterator<String> iterator() {
            return MapViews.this.iterator(Lazy::getKey);
        }

        @Override
        public boolean contains(Object key) {
            return map.containsKey(key);
        }

        @Override
        public boolean remove(Object key) {
            return key instanceof String text && map.removeKey(text, now -> true);
        }

        @Override
        public boolean removeIf(Predicate<? super String> condition) {
            Args.given(condition, "condition");
            return Removals.each(map.latest().keySet(), key -> condition.test(key) && remove(key));
        }

        @Override
        public boolean removeAll(Collection<?> unwanted) {
            return Removals.all(this, unwanted);
        }

        @Override
        public boolean retainAll(Collection<?> wanted) {
            Args.given(wanted, "wanted");
            return removeIf(key -> !wanted.contains(key));
        }
    }

    private final class Entries extends Part<Entry<String, V>> {
        @Override
        public Iterator<Entry<String, V>> iterator() {
            return MapViews.this.iterator(Writing::new);
        }

        @Override
        public boolean contains(Object element) {
            return map.cached().entrySet().contains(element);
        }

        @Override
        public boolean remove(Object element) {
            return element instanceof Entry<?, ?> entry
                    && entry.getKey() instanceof String key
                    && map.removeKey(key, now -> now.entrySet().contains(entry));
        }

        @Override
        public boolean removeIf(Predicate<? super Entry<String, V>> condition) {
            Args.given(condition, "condition");
            return removeWhere(condition);
        }

        @Override
        public boolean removeAll(Collection<?> unwanted) {
            Args.given(unwanted, "unwanted");
            if (unwanted.isEmpty()) {
                return false;
            }
            Set<Entry<String, V>> present = map.latest().entrySet();
            return Removals.each(unwanted, entry -> present.contains(entry) && remove(entry));
        }

        @Override
        public boolean retainAll(Collection<?> wanted) {
            Args.given(wanted, "wanted");
            return removeWhere(entry -> {
                // Throws for an undecodable value, which would otherwise be removed for equalling nothing.
                entry.getValue();
                return !wanted.contains(entry);
            });
        }
    }

    private final class Values extends AbstractCollection<V> {
        @Override
        public int size() {
            return map.size();
        }

        @Override
        public Iterator<V> iterator() {
            return MapViews.this.iterator(Lazy::getValue);
        }

        @Override
        public Spliterator<V> spliterator() {
            return map.cached().values().spliterator();
        }

        @Override
        public boolean contains(Object value) {
            return map.containsValue(value);
        }

        @Override
        public String toString() {
            return map.cached().values().toString();
        }

        @Override
        public void clear() {
            keys.clear();
        }

        @Override
        public boolean remove(Object value) {
            return value != null
                    && map.latest().keysOf(value).anyMatch(key -> entries.remove(Map.entry(key, value)));
        }

        @Override
        public boolean removeIf(Predicate<? super V> condition) {
            Args.given(condition, "condition");
            return removeWhere(entry -> condition.test(entry.getValue()));
        }

        @Override
        public boolean removeAll(Collection<?> unwanted) {
            Args.given(unwanted, "unwanted");
            Predicate<Object> listed = value -> !Undecodable.isPlaceholder(value) && unwanted.contains(value);
            return !unwanted.isEmpty() && removeWhere(entry -> listed.test(entry.peek()));
        }

        @Override
        public boolean retainAll(Collection<?> wanted) {
            Args.given(wanted, "wanted");
            return removeIf(value -> !wanted.contains(value));
        }
    }

    /** An entry whose {@code setValue} changes the map. */
    private final class Writing extends Lazy<V> {
        Writing(Lazy<V> entry) {
            super(entry);
        }

        @Override
        public V setValue(V changed) {
            map.setValue(getKey(), changed);
            V before = Undecodable.orNull(this::getValue);
            value = changed;
            return before;
        }
    }
}
