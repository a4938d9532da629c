package quorate.java;

import java.util.LinkedHashSet;
import java.util.Map;
import java.util.Set;

/**
 * The cases of a sealed interface, and their form as data: a map with one entry, such as {@code {:hold {:seat 1}}}.
 *
 * <p>The tag is a key of its own map, so that it cannot clash with a component, and so that enums need no other form.
 * It is also how a record with one nullable component for each case is stored.
 */
final class Cases {
    private Cases() {}

    static boolean isSealedInterface(Class<?> type) {
        return type.isInterface() && type.isSealed();
    }

    /** The records and enums of {@code type}. Interfaces between them leave no trace, so cases can be regrouped. */
    static Set<Class<?>> of(Class<?> type) {
        Set<Class<?>> cases = new LinkedHashSet<>();
        for (Class<?> permitted : type.getPermittedSubclasses()) {
            if (isSealedInterface(permitted)) {
                cases.addAll(of(permitted));
            } else if (permitted.isRecord() || permitted.isEnum()) {
                cases.add(permitted);
            } else {
                throw QuorateException.invalid("Codec.record does not support " + permitted.getName() + " in "
                        + type.getSimpleName() + ". Make it a record, an enum or a sealed interface.");
            }
        }
        return cases;
    }

    /** An enum constant with a body has a class of its own. */
    static Class<?> caseOf(Object value) {
        return value instanceof Enum<?> constant ? constant.getDeclaringClass() : value.getClass();
    }

    static Object tagged(Object tag, Object body) {
        return Clj.map().assoc(tag, body);
    }

    /** The tag and body of {@code data}; null if it has another shape. As in a record, nil counts as absent. */
    static Map.Entry<?, ?> entry(Object data) {
        Map.Entry<?, ?> found = null;
        if (RecordMapper.untagged(data) instanceof Map<?, ?> map) {
            for (Map.Entry<?, ?> entry : map.entrySet()) {
                if (entry.getValue() != null) {
                    if (found != null) {
                        return null;
                    }
                    found = entry;
                }
            }
        }
        return found;
    }
}
