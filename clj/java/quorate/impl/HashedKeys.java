package quorate.impl;

import clojure.lang.IHashEq;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentSet;
import clojure.lang.PersistentHashMap;
import clojure.lang.PersistentHashSet;
import clojure.lang.Util;
import java.util.function.BiFunction;

/**
 * Builds the hash maps and sets of a snapshot, whatever the order of their keys.
 *
 * <p>Clojure compares a new key with the one in its slot, even if their hashes differ. A Float and the Double of its
 * value are equal but have different hashes, so whether a map holds both depends on what was inserted before them. A
 * sorted collection may throw when it is compared. Here, only keys of the same hash are duplicates.
 */
public final class HashedKeys {
    /** A key that equals no other. Adding and removing it leaves an empty slot for its hash. */
    private record Wedge(int hasheq) implements IHashEq {}

    private HashedKeys() {}

    /** The map of the keys and values in {@code items}. Throws IllegalArgumentException for a duplicate. */
    public static Object map(Object[] items) {
        try {
            return PersistentHashMap.createWithCheck(items);
        } catch (RuntimeException conflict) {
            IPersistentMap map = PersistentHashMap.EMPTY;
            for (int i = 0; i < items.length; i += 2) {
                Object value = items[i + 1];
                map = with(map, items[i], (m, key) -> m.assoc(key, value), IPersistentMap::without);
            }
            return map;
        }
    }

    /** The set of {@code items}. Throws IllegalArgumentException for a duplicate. */
    public static Object set(Object[] items) {
        try {
            return PersistentHashSet.createWithCheck(items);
        } catch (RuntimeException conflict) {
            IPersistentSet set = PersistentHashSet.EMPTY;
            for (Object item : items) {
                set = with(set, item, (s, key) -> (IPersistentSet) s.cons(key), IPersistentSet::disjoin);
            }
            return set;
        }
    }

    private static <C extends IPersistentCollection> C with(
            C keys, Object key, BiFunction<C, Object, C> add, BiFunction<C, Object, C> remove) {
        Wedge wedge = new Wedge(Util.hasheq(key));
        C more = add.apply(remove.apply(add.apply(keys, wedge), wedge), key);
        if (more.count() == keys.count()) {
            throw new IllegalArgumentException(EdnFile.DUPLICATE_KEY);
        }
        return more;
    }
}
