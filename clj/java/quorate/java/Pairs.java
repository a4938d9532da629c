package quorate.java;

import java.util.AbstractMap.SimpleImmutableEntry;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** A {@code SequencedMap} as data: a vector of {@code [key value]}, because the maps of an entry have no order. */
final class Pairs {
    private Pairs() {}

    /** The entries of a vector of pairs, or of a map; null if {@code data} is neither. */
    static List<Map.Entry<?, ?>> entries(Object data) {
        if (data instanceof Map<?, ?> map) {
            return new ArrayList<>(map.entrySet());
        }
        if (!(data instanceof List<?> pairs)) {
            return null;
        }
        List<Map.Entry<?, ?>> entries = new ArrayList<>(pairs.size());
        for (Object item : pairs) {
            if (!(item instanceof List<?> pair) || pair.size() != 2) {
                return null;
            }
            entries.add(new SimpleImmutableEntry<>(pair.get(0), pair.get(1)));
        }
        return entries;
    }
}
