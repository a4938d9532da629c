package quorate.java;

import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentSet;
import clojure.lang.IPersistentVector;
import clojure.lang.PersistentList;
import clojure.lang.PersistentQueue;
import clojure.lang.TaggedLiteral;
import java.util.ArrayList;
import java.util.Date;
import java.util.List;
import java.util.Map;
import quorate.impl.UnknownRecord;

/** Copies the mutable parts of decoded data, its byte arrays and dates, because all readers of a cache share it. */
final class Unshared {
    private Unshared() {}

    /** Returns {@code data} itself if it has no such part. */
    static Object of(Object data) {
        return switch (data) {
            case null -> null;
            case byte[] bytes -> bytes.clone();
            case Date date -> date.clone();
            case UnknownRecord opaque -> opaque;
            case IPersistentMap map -> map(map);
            case IPersistentSet set -> set(set);
            case IPersistentVector vector -> vector(vector);
            case IPersistentCollection items when items instanceof Iterable<?> all -> sequence(all);
            case TaggedLiteral tagged -> tagged(tagged);
            default -> data;
        };
    }

    private static Object map(IPersistentMap map) {
        IPersistentMap result = map;
        for (Object item : map) {
            Map.Entry<?, ?> entry = (Map.Entry<?, ?>) item;
            Object key = of(entry.getKey());
            Object value = of(entry.getValue());
            if (key != entry.getKey()) {
                result = result.without(entry.getKey()).assoc(key, value);
            } else if (value != entry.getValue()) {
                result = result.assoc(key, value);
            }
        }
        return result;
    }

    private static Object set(IPersistentSet set) {
        IPersistentSet result = set;
        for (Object element : (Iterable<?>) set) {
            Object copy = of(element);
            if (copy != element) {
                result = (IPersistentSet) result.disjoin(element).cons(copy);
            }
        }
        return result;
    }

    private static Object vector(IPersistentVector vector) {
        IPersistentVector result = vector;
        for (int i = 0; i < vector.count(); i++) {
            Object copy = of(vector.nth(i));
            if (copy != vector.nth(i)) {
                result = result.assocN(i, copy);
            }
        }
        return result;
    }

    private static Object sequence(Iterable<?> items) {
        List<Object> copies = new ArrayList<>();
        boolean changed = false;
        for (Object item : items) {
            copies.add(of(item));
            changed |= copies.getLast() != item;
        }
        if (!changed) {
            return items;
        }
        if (!(items instanceof PersistentQueue)) {
            return PersistentList.create(copies);
        }
        PersistentQueue queue = PersistentQueue.EMPTY;
        for (Object copy : copies) {
            queue = queue.cons(copy);
        }
        return queue;
    }

    private static Object tagged(TaggedLiteral tagged) {
        Object form = of(tagged.form);
        return form == tagged.form ? tagged : TaggedLiteral.create(tagged.tag, form);
    }
}
