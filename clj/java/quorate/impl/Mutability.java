package quorate.impl;

import clojure.lang.BigInt;
import clojure.lang.IPersistentCollection;
import clojure.lang.ISeq;
import clojure.lang.Keyword;
import clojure.lang.PersistentList;
import clojure.lang.Ratio;
import clojure.lang.Symbol;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.util.ArrayList;
import java.util.Collection;
import java.util.ConcurrentModificationException;
import java.util.Date;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;

/**
 * Finds a part of a state that a reducer could change in place. Unlike {@link StateCopy} it runs beside the apply
 * thread, so it never enters a mutable part or realizes a sequence, and it accepts other libraries' persistent
 * collections. There is one for each node.
 */
public final class Mutability {
    /** A state of up to so many values is searched at every call. */
    private static final int SMALL_VALUES = 4096;
    /** The finding for a larger one holds for this multiple of the time that its search took. */
    private static final int REST_FACTOR = 100;

    private static final Set<Class<?>> SCALARS = Set.of(
            Keyword.class, Symbol.class, String.class, Boolean.class, Character.class, Byte.class, Short.class,
            Integer.class, Long.class, Float.class, Double.class, BigInt.class, BigInteger.class, BigDecimal.class,
            Ratio.class, UUID.class, URI.class, Date.class, UnknownRecord.class);

    /** The JDK's collections that offer no way to change them. */
    private static final List<String> UNMODIFIABLE = List.of(
            "java.util.ImmutableCollections$",
            "java.util.Collections$Unmodifiable",
            "java.util.Collections$Empty",
            "java.util.Collections$Singleton");

    /** The fields that hold an object's parts, or none for a collection; empty if its class is mutable. */
    private static final ClassValue<Optional<List<Field>>> SHAPES = new ClassValue<>() {
        @Override
        protected Optional<List<Field>> computeValue(Class<?> type) {
            return shape(type);
        }
    };

    private Class<?> found;
    private long validUntil = System.nanoTime();
    private int values;

    /** The class of a mutable part of {@code state}, or null if it has none. */
    public synchronized Class<?> find(Object state) {
        long start = System.nanoTime();
        if (start - validUntil >= 0) {
            values = 0;
            found = search(state, 0);
            validUntil = values <= SMALL_VALUES ? start : start + (System.nanoTime() - start) * REST_FACTOR;
        }
        return found;
    }

    private Class<?> search(Object x, int depth) {
        values++;
        if (x == null || SCALARS.contains(x.getClass()) || x instanceof Enum) {
            return null;
        }
        if (x instanceof ISeq && !(x instanceof PersistentList)) {
            return null;
        }
        Optional<List<Field>> fields = SHAPES.get(x.getClass());
        // The limit also ends cycles, which no immutable value has.
        if (fields.isEmpty() || depth > EdnWriter.STATE_DEPTH_MAX) {
            return x.getClass();
        }
        try {
            return parts(x, fields.get(), depth + 1);
        } catch (ConcurrentModificationException | IllegalAccessException viewOfMutable) {
            return x.getClass();
        }
    }

    private Class<?> parts(Object x, List<Field> fields, int depth) throws IllegalAccessException {
        if (x instanceof Map<?, ?> map) {
            Class<?> inValues = first(map.values(), depth);
            return inValues != null ? inValues : first(map.keySet(), depth);
        }
        if (x instanceof Collection<?> items) {
            return first(items, depth);
        }
        if (x instanceof Optional<?> optional) {
            return search(optional.orElse(null), depth);
        }
        List<Object> parts = new ArrayList<>(fields.size());
        for (Field field : fields) {
            parts.add(field.get(x));
        }
        return first(parts, depth);
    }

    private Class<?> first(Collection<?> items, int depth) {
        for (Object item : items) {
            Class<?> mutable = search(item, depth);
            if (mutable != null) {
                return mutable;
            }
        }
        return null;
    }

    private static Optional<List<Field>> shape(Class<?> type) {
        if (type.isArray()) {
            return Optional.empty();
        }
        if (IPersistentCollection.class.isAssignableFrom(type)
                || type == Optional.class
                || type.getPackageName().equals("java.time")
                || UNMODIFIABLE.stream().anyMatch(type.getName()::startsWith)) {
            return Optional.of(List.of());
        }
        if (type.getName().startsWith("java.")) {
            return Optional.empty();
        }
        List<Field> fields = new ArrayList<>();
        for (Class<?> owner = type; owner != null; owner = owner.getSuperclass()) {
            for (Field field : owner.getDeclaredFields()) {
                int modifiers = field.getModifiers();
                if (Modifier.isStatic(modifiers) || isCache(field)) {
                    continue;
                }
                if (!Modifier.isFinal(modifiers)) {
                    return Optional.empty();
                }
                fields.add(field);
            }
        }
        if (Map.class.isAssignableFrom(type) || Collection.class.isAssignableFrom(type)) {
            return Optional.of(List.of());
        }
        return fields.stream().allMatch(Field::trySetAccessible) ? Optional.of(fields) : Optional.empty();
    }

    /** Immutable classes keep their hash code, or views such as their key set, in fields that they fill later. */
    private static boolean isCache(Field field) {
        int modifiers = field.getModifiers();
        boolean isView = Modifier.isTransient(modifiers) && Collection.class.isAssignableFrom(field.getType());
        boolean isHash = field.getType() == int.class
                && field.getName().toLowerCase(Locale.ROOT).contains("hash");
        return !Modifier.isFinal(modifiers) && (isView || isHash);
    }
}
