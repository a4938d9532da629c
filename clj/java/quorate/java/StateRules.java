package quorate.java;

import clojure.lang.Keyword;
import java.lang.reflect.Type;
import java.util.Collection;
import java.util.Collections;
import java.util.Comparator;
import java.util.EnumMap;
import java.util.EnumSet;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.SortedMap;
import java.util.SortedSet;
import java.util.TreeMap;
import java.util.TreeSet;
import java.util.function.Predicate;
import java.util.function.UnaryOperator;

/**
 * What {@link Codec#record} does differently for the state in a snapshot: it keeps the order of maps and sets, and it
 * drops no field that is not {@link Codec.Retired}.
 *
 * <p>Maps and sets are written as Java collections, whose order a typed snapshot keeps. A sorted or enum collection has
 * one of the markers below as an extra key or element. No data looks like that, since its keywords have no namespace.
 */
final class StateRules {
    private static final Keyword ASCENDING = Keyword.intern("quorate.java", "ascending");
    private static final Keyword DESCENDING = Keyword.intern("quorate.java", "descending");
    private static final Keyword ENUM = Keyword.intern("quorate.java", "enum");

    /** How many collections were written without their comparator, by component. */
    private final Map<String, Integer> comparators = new HashMap<>();

    /** Whether {@code collection} may have an order. That of {@code Set.of} and {@code Map.of} differs between JVMs. */
    static boolean ordered(Object collection) {
        return !collection.getClass().getName().startsWith("java.util.ImmutableCollections$");
    }

    Object writeMap(Map<?, ?> map, UnaryOperator<Object> keys, UnaryOperator<Object> values, String where) {
        Map<Object, Object> data = new LinkedHashMap<>();
        marker(map, where).ifPresent(marker -> data.put(marker, true));
        map.forEach((key, value) -> data.put(keys.apply(key), values.apply(value)));
        return map instanceof LinkedHashMap ? data : Collections.unmodifiableMap(data);
    }

    Object writeSet(Set<?> set, UnaryOperator<Object> elements, String where) {
        Set<Object> data = new LinkedHashSet<>();
        marker(set, where).ifPresent(data::add);
        set.forEach(element -> data.add(elements.apply(element)));
        return set instanceof LinkedHashSet ? data : Collections.unmodifiableSet(data);
    }

    private Optional<Keyword> marker(Object collection, String where) {
        return switch (collection) {
            case SortedMap<?, ?> map -> direction(map.comparator(), where);
            case SortedSet<?> set -> direction(set.comparator(), where);
            case EnumMap<?, ?> _, EnumSet<?> _ -> Optional.of(ENUM);
            default -> Optional.empty();
        };
    }

    private Optional<Keyword> direction(Comparator<?> comparator, String where) {
        if (comparator == null || Comparator.naturalOrder().equals(comparator)) {
            return Optional.of(ASCENDING);
        }
        if (Comparator.reverseOrder().equals(comparator)) {
            return Optional.of(DESCENDING);
        }
        comparators.merge(where, 1, Integer::sum);
        return Optional.empty();
    }

    @SuppressWarnings({"unchecked", "rawtypes"})
    static Map<?, ?> readMap(Map<?, ?> data, Type keyType, UnaryOperator<Object> keys, UnaryOperator<Object> values) {
        Object marker = markerIn(data.keySet());
        Map<Object, Object> map;
        if (marker == ASCENDING || marker == DESCENDING) {
            map = new TreeMap<>(marker == ASCENDING ? null : Collections.reverseOrder());
        } else if (marker == ENUM && keyType instanceof Class<?> type && type.isEnum()) {
            map = new EnumMap(type);
        } else {
            map = new LinkedHashMap<>();
        }
        data.forEach((key, value) -> {
            if (marker == null || key != marker) {
                map.put(keys.apply(key), values.apply(value));
            }
        });
        return marker != null || data instanceof LinkedHashMap ? map : Collections.unmodifiableMap(map);
    }

    @SuppressWarnings({"unchecked", "rawtypes"})
    static Set<?> readSet(Collection<?> data, Type elementType, UnaryOperator<Object> elements) {
        Object marker = markerIn(data);
        Set<Object> set;
        if (marker == ASCENDING || marker == DESCENDING) {
            set = new TreeSet<>(marker == ASCENDING ? null : Collections.reverseOrder());
        } else if (marker == ENUM && elementType instanceof Class<?> type && type.isEnum()) {
            set = EnumSet.noneOf((Class) type);
        } else {
            set = new LinkedHashSet<>();
        }
        for (Object element : data) {
            if (marker == null || element != marker) {
                set.add(elements.apply(element));
            }
        }
        return marker != null || data instanceof LinkedHashSet ? set : Collections.unmodifiableSet(set);
    }

    /** A marker comes first, if there is one. */
    private static Object markerIn(Collection<?> keys) {
        Object first = keys.isEmpty() ? null : keys.iterator().next();
        return first == ASCENDING || first == DESCENDING || first == ENUM ? first : null;
    }

    /** Whether {@link #checkComparators} has anything to check. */
    boolean mayLoseComparators() {
        return !comparators.isEmpty();
    }

    /** Throws unless the state that {@code restored} has written has as many comparators as the one written here. */
    void checkComparators(StateRules restored) {
        comparators.forEach((where, count) -> {
            if (restored.comparators.getOrDefault(where, 0) < count) {
                throw QuorateException.invalid(where + " is sorted by a comparator that a snapshot cannot hold. Sort it"
                        + " again in the record's constructor, or copy it into a LinkedHashMap or LinkedHashSet");
            }
        });
    }

    /** Throws if reading {@code fields} as {@code record} would drop the value of a key that is {@code unknown}. */
    void checkFields(Class<?> record, Predicate<Object> unknown, Map<?, ?> fields) {
        fields.forEach((key, value) -> {
            if (value != null && unknown.test(key)) {
                // Any other key is the user's data.
                String name = key instanceof Keyword ? key.toString() : "a key";
                throw QuorateException.undecodable("The snapshot has a value for " + name + ", but "
                        + record.getSimpleName() + " has no such component. Restart this server with code that has it."
                        + " To rename or remove a component, keep it until a migration has set it to null and every"
                        + " server has taken a snapshot (see docs/changing-a-reducer.md). If no server uses the value"
                        + " any more, name the component in @Codec.Retired to discard it.");
            }
        });
    }
}
