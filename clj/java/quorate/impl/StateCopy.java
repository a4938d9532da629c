package quorate.impl;

import clojure.lang.AFn;
import clojure.lang.APersistentVector;
import clojure.lang.BigInt;
import clojure.lang.ChunkedCons;
import clojure.lang.Cons;
import clojure.lang.IMapEntry;
import clojure.lang.IObj;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentSet;
import clojure.lang.IPersistentVector;
import clojure.lang.ISeq;
import clojure.lang.Keyword;
import clojure.lang.LongRange;
import clojure.lang.MapEntry;
import clojure.lang.PersistentArrayMap;
import clojure.lang.PersistentHashMap;
import clojure.lang.PersistentList;
import clojure.lang.PersistentQueue;
import clojure.lang.PersistentVector;
import clojure.lang.RT;
import clojure.lang.Range;
import clojure.lang.Ratio;
import clojure.lang.Repeat;
import clojure.lang.Symbol;
import clojure.lang.TaggedLiteral;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Copies a state, so that another thread can encode it while the state machine continues. Immutable parts are shared,
 * lazy sequences are realized, and the common mutable types are copied to their own class.
 */
public final class StateCopy {
    /** The result for a value that may change and cannot be copied. */
    public static final Object IMPOSSIBLE = new Object();

    private static final Set<Class<?>> SCALARS = Set.of(
            Character.class, Byte.class, Short.class, Integer.class, Float.class, BigInt.class, BigInteger.class,
            BigDecimal.class, Ratio.class, Symbol.class, UUID.class, URI.class, LongRange.class, UnknownRecord.class);

    /** Sequences whose first element cannot change. */
    private static final Set<Class<?>> IMMUTABLE_SEQUENCES = Set.of(
            PersistentList.class,
            Cons.class,
            ChunkedCons.class,
            PersistentVector.ChunkedSeq.class,
            APersistentVector.RSeq.class,
            LongRange.class,
            Range.class,
            Repeat.class);

    /** The fields of a Java record; null if its module hides them. Accessors would not do: they may return copies. */
    private static final ClassValue<Field[]> FIELDS = new ClassValue<>() {
        @Override
        protected Field[] computeValue(Class<?> type) {
            Field[] fields = Arrays.stream(type.getDeclaredFields())
                    .filter(field -> !Modifier.isStatic(field.getModifiers()))
                    .toArray(Field[]::new);
            return Arrays.stream(fields).allMatch(Field::trySetAccessible) ? fields : null;
        }
    };

    /** Ends the walk. */
    private static final class Impossible extends RuntimeException {
        private static final long serialVersionUID = 1L;

        Impossible() {
            super(null, null, false, false);
        }
    }

    private final AFn entry = new AFn() {
        @Override
        public Object invoke(Object map, Object key, Object value) {
            requireKey(key);
            Object copy = copy(value);
            return copy == value ? map : replaced((IPersistentMap) map, key, copy);
        }
    };

    private final Class<?>[] written;
    private int depth;
    /** How many of the enclosing values have {@code :writers}. */
    private int writers;
    /** How many of the enclosing values are map keys or set elements. */
    private int keys;

    private StateCopy(Collection<Class<?>> written) {
        this.written = written.toArray(Class<?>[]::new);
    }

    /** A value that stays as {@code state} is now, or {@link #IMPOSSIBLE}. An immutable state is returned itself. */
    public static Object of(Object state) {
        return of(state, List.of());
    }

    /** Like {@link #of(Object)}, for a node that has {@code :writers} for the classes {@code written}. */
    public static Object of(Object state, Collection<Class<?>> written) {
        try {
            return new StateCopy(written).copy(state);
        } catch (Impossible impossible) {
            return IMPOSSIBLE;
        }
    }

    private Object copy(Object x) {
        boolean common = x instanceof Keyword || x instanceof String || x instanceof Long || x instanceof Double;
        return common || x == null || x instanceof Boolean ? x : nested(x);
    }

    private Object nested(Object x) {
        // This also ends cycles. The writer explains the limit.
        if (++depth > EdnWriter.STATE_DEPTH_MAX) {
            throw new Impossible();
        }
        Object copy;
        // Applying waits for this, and tests for classes are much faster than tests for interfaces.
        if (x instanceof PersistentArrayMap map) {
            copy = map.kvreduce(entry, map);
        } else if (x instanceof PersistentHashMap map) {
            copy = map.kvreduce(entry, map);
        } else if (x instanceof PersistentVector vector) {
            copy = vector(vector);
        } else if (SCALARS.contains(x.getClass())) {
            copy = x;
        } else {
            int own = hasWriter(x) ? 1 : 0;
            writers += own;
            copy = x instanceof IPersistentCollection items ? persistent(items) : other(x);
            writers -= own;
        }
        depth--;
        return copy;
    }

    private boolean hasWriter(Object x) {
        for (Class<?> type : written) {
            if (type.isInstance(x)) {
                return true;
            }
        }
        return false;
    }

    private void requireKey(Object x) {
        keys++;
        requireImmutable(x);
        keys--;
    }

    /** For keys, whose replacement could change the order of their collection, and parts that cannot be replaced. */
    private void requireImmutable(Object x) {
        if (copy(x) != x) {
            throw new Impossible();
        }
    }

    private Object persistent(IPersistentCollection x) {
        if (x instanceof IPersistentMap map) {
            return map(map);
        } else if (x instanceof IPersistentVector vector) {
            return vector(vector);
        } else if (x instanceof IPersistentSet && x instanceof Iterable<?> elements) {
            elements.forEach(this::requireKey);
            return x;
        } else if (x instanceof ISeq || x instanceof PersistentQueue) {
            return sequence(x);
        }
        throw new Impossible();
    }

    private Object map(IPersistentMap map) {
        Object copy = map;
        for (Object item : map) {
            Map.Entry<?, ?> pair = (Map.Entry<?, ?>) item;
            copy = entry.invoke(copy, pair.getKey(), pair.getValue());
        }
        return copy;
    }

    private static Object replaced(IPersistentMap map, Object key, Object value) {
        IPersistentMap copy = map.assoc(key, value);
        // A map does not find a key that is not equal to itself, such as NaN.
        if (copy.count() != map.count()) {
            throw new Impossible();
        }
        return copy;
    }

    private Object vector(IPersistentVector vector) {
        IPersistentVector copy = vector;
        for (int i = 0, n = vector.count(); i < n; i++) {
            Object item = vector.nth(i);
            Object itemCopy = copy(item);
            if (itemCopy != item) {
                copy = copy.assocN(i, itemCopy);
            }
        }
        return copy != vector && vector instanceof IMapEntry ? MapEntry.create(copy.nth(0), copy.nth(1)) : copy;
    }

    /** Realizes a sequence. It is copied if an element is, or if it may be a view of an array or a Java map. */
    private Object sequence(IPersistentCollection x) {
        boolean eager = x instanceof PersistentList || x instanceof PersistentQueue || x == PersistentList.EMPTY;
        // A copy cannot stand in for a class of the user's, and a writer may omit a sequence, even an infinite one.
        boolean foreign = !x.getClass().getPackageName().equals("clojure.lang");
        if (foreign || (writers > 0 && !eager)) {
            throw new Impossible();
        }
        List<Object> items = null;
        int shared = 0;
        for (ISeq rest = Sequences.seq(x); rest != null; rest = Sequences.next(rest)) {
            Object item = rest.first();
            Object copy = copy(item);
            if (items == null && copy == item && (eager || IMMUTABLE_SEQUENCES.contains(rest.getClass()))) {
                shared++;
            } else {
                items = items == null ? first(shared, x) : items;
                items.add(copy);
            }
        }
        return items == null ? x : like(x, items);
    }

    private static List<Object> first(int count, IPersistentCollection x) {
        List<Object> items = new ArrayList<>();
        for (ISeq rest = x.seq(); items.size() < count; rest = rest.next()) {
            items.add(rest.first());
        }
        return items;
    }

    /** A queue, list or other sequence, as {@code x} is, of {@code items}, which must not be empty. */
    private static Object like(IPersistentCollection x, List<Object> items) {
        if (x instanceof PersistentQueue) {
            IPersistentCollection queue = x.empty();
            for (Object item : items) {
                queue = queue.cons(item);
            }
            return queue;
        }
        Object copy = x instanceof PersistentList ? PersistentList.create(items) : PersistentVector.create(items).seq();
        return ((IObj) copy).withMeta(RT.meta(x));
    }

    private Object other(Object x) {
        Class<?> type = x.getClass();
        if (x instanceof byte[] bytes) {
            return bytes.clone();
        } else if (type == Date.class) {
            // Changing a key would already break its collection.
            return keys > 0 ? x : ((Date) x).clone();
        } else if (type == HashMap.class) {
            return filled(new HashMap<>(), (Map<?, ?>) x);
        } else if (type == ConcurrentHashMap.class) {
            return filled(new ConcurrentHashMap<>(), (Map<?, ?>) x);
        } else if (type == ArrayList.class) {
            List<Object> copy = new ArrayList<>((List<?>) x);
            copy.replaceAll(this::copy);
            return copy;
        } else if (type == HashSet.class) {
            ((Set<?>) x).forEach(this::requireKey);
            return new HashSet<>((Set<?>) x);
        }
        parts(x).forEach(this::requireImmutable);
        return x;
    }

    private Object filled(Map<Object, Object> copy, Map<?, ?> map) {
        map.forEach((key, value) -> {
            requireKey(key);
            copy.put(key, copy(value));
        });
        return copy;
    }

    /** The parts of {@code x}, if its class is known to be immutable. */
    private static Collection<?> parts(Object x) {
        Class<?> type = x.getClass();
        if (x instanceof Record) {
            return fields(x);
        } else if (x instanceof Enum || type.getPackageName().equals("java.time") && !type.isArray()) {
            return List.of();
        } else if (x instanceof TaggedLiteral literal) {
            return Arrays.asList(literal.tag, literal.form);
        } else if (x instanceof Optional<?> optional) {
            return optional.stream().toList();
        } else if (type.getName().startsWith("java.util.ImmutableCollections$")) {
            // From List.of, Map.copyOf and so on, unlike the unmodifiable views of Collections.
            if (x instanceof Map<?, ?> map) {
                List<Object> parts = new ArrayList<>(map.keySet());
                parts.addAll(map.values());
                return parts;
            } else if (x instanceof Collection<?> items) {
                return items;
            }
        }
        throw new Impossible();
    }

    private static List<Object> fields(Object record) {
        Field[] fields = FIELDS.get(record.getClass());
        if (fields == null) {
            throw new Impossible();
        }
        List<Object> values = new ArrayList<>(fields.length);
        try {
            for (Field field : fields) {
                values.add(field.get(record));
            }
        } catch (IllegalAccessException hidden) {
            throw new Impossible();
        }
        return values;
    }
}
