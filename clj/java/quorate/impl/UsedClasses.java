package quorate.impl;

import java.util.Set;
import java.util.function.Supplier;

/** Tells a cache which of the program's classes a value was decoded with. */
public final class UsedClasses {
    /** The class {@code found} for {@code name}; null if there was none. */
    public record Use(String name, Class<?> found) {}

    private static final ThreadLocal<Set<Use>> COLLECTING = new ThreadLocal<>();

    private UsedClasses() {}

    /** Returns the result of {@code decode}, and adds the classes that it used to {@code uses}. */
    public static Object collect(Set<Use> uses, Supplier<Object> decode) {
        Set<Use> outer = COLLECTING.get();
        COLLECTING.set(uses);
        try {
            return decode.get();
        } finally {
            COLLECTING.set(outer);
        }
    }

    /** Called while decoding; see {@link Use}. */
    public static void used(String name, Class<?> found) {
        Set<Use> uses = COLLECTING.get();
        if (uses != null) {
            uses.add(new Use(name, found));
        }
    }
}
