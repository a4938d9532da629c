package quorate.impl;

import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;

/**
 * The classes defined by {@code quorate.impl.reloadable}, by name. They are kept here because they must survive the
 * removal of a namespace.
 */
public final class Types {
    private static final Map<String, Class<?>> DEFINED = new ConcurrentHashMap<>();

    private Types() {
    }

    /** Adds the newly defined class {@code type}. */
    public static void defined(Class<?> type) {
        DEFINED.put(type.getName(), type);
    }

    /** True if there is a class of that name. */
    public static boolean has(String name) {
        return DEFINED.containsKey(name);
    }
}
