package quorate.java;

import java.util.Collection;
import java.util.Set;
import java.util.function.Predicate;

/** Bulk removal from shared collections. The JDK's versions iterate, and would therefore go by the cache. */
final class Removals {
    private Removals() {}

    /** Calls {@code remove} for every element, and returns whether it ever returned true. */
    static <E> boolean each(Iterable<E> elements, Predicate<? super E> remove) {
        boolean removed = false;
        for (E element : elements) {
            removed |= remove.test(element);
        }
        return removed;
    }

    /** Traverses the smaller collection, as {@link java.util.AbstractSet#removeAll} does. */
    static boolean all(Set<String> set, Collection<?> unwanted) {
        Args.given(unwanted, "unwanted");
        return unwanted.isEmpty() || set.size() > unwanted.size()
                ? each(unwanted, set::remove)
                : set.removeIf(unwanted::contains);
    }
}
