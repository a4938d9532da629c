package quorate.impl;

import java.util.Set;
import java.util.function.Supplier;

/** Tells a cache which of the program's classes a value was decoded with. */
public final class UsedClasses {
    /** The class {@code found} for {@code name}; null if there was none. */
    public record Use(String name, Class<?> found) {}

    private static final ScopedValue<Set<Use>> COLLECTING = ScopedValue.newInstance();

    private UsedClasses() {}

    /** Returns the result of {@code decode}, and adds the classes that it used to {@code uses}. */
    public static Object collect(Set<Use> uses, Supplier<Object> decode) {
        return ScopedValue.where(COLLECTING, uses).call(decode::get);
    }

    /** Called while decoding; see {@link Use}. */
    public static void used(String name, Class<?> found) {
        if (COLLECTING.isBound()) {
            COLLECTING.get().add(new Use(name, found));
        }
    }
}
