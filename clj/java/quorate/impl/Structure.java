package quorate.impl;

import java.lang.reflect.Array;
import java.lang.reflect.Field;
import java.lang.reflect.Modifier;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.PriorityQueue;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.atomic.AtomicLong;
import java.util.concurrent.atomic.AtomicReference;
import java.util.stream.IntStream;

/**
 * Takes apart an object that a user's codec has decoded, for {@link StateHash}. Members compare the result, so these
 * rules change only with the cluster version.
 */
public final class Structure {
    /** The fields that count, or nothing if one of them is closed to reflection. */
    private static final ClassValue<Optional<List<Field>>> FIELDS = new ClassValue<>() {
        @Override
        protected Optional<List<Field>> computeValue(Class<?> type) {
            List<Field> fields = new ArrayList<>();
            for (Class<?> owner = type; owner != null; owner = owner.getSuperclass()) {
                for (Field field : owner.getDeclaredFields()) {
                    if (Modifier.isStatic(field.getModifiers())) {
                        continue;
                    }
                    // The JDK's classes keep their contents in transient fields, so skipping those would hash nothing.
                    if (!field.trySetAccessible()) {
                        return Optional.empty();
                    }
                    if (!Modifier.isTransient(field.getModifiers()) && !field.isSynthetic()) {
                        fields.add(field);
                    }
                }
            }
            return Optional.of(fields);
        }
    };

    private Structure() {}

    /** The direct parts of {@code x}, as a map, set, list or scalar. Throws a {@link Refusal} if they are hidden. */
    public static Object of(Object x) {
        return switch (x) {
            case Enum<?> constant -> constant.name();
            case Optional<?> optional -> optional.stream().toList();
            case AtomicLong _, AtomicInteger _, AtomicBoolean _, CharSequence _ -> x.toString();
            case AtomicReference<?> reference -> reference.get();
            // Its layout depends on the order in which the elements were added.
            case PriorityQueue<?> queue -> List.of(queue.size(), new HashSet<>(queue));
            case Collection<?> elements -> new ArrayList<>(elements);
            case Object _ when x.getClass().isArray() ->
                IntStream.range(0, Array.getLength(x)).mapToObj(i -> Array.get(x, i)).toList();
            default -> fields(x);
        };
    }

    private static Object fields(Object x) {
        List<Field> fields = FIELDS.get(x.getClass()).orElseThrow(() -> new Refusal(x, "it is closed to reflection"));
        Map<String, Object> values = new HashMap<>();
        try {
            for (Field field : fields) {
                values.put(field.getName(), field.get(x));
            }
        } catch (IllegalAccessException e) {
            throw new IllegalStateException("The field was made accessible.", e);
        }
        // Two cases of a sealed interface may have the same fields. A lambda's name differs between JVMs.
        return List.of(x.getClass().isHidden() ? "" : x.getClass().getSimpleName(), values);
    }
}
