package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.PersistentVector;
import clojure.lang.TaggedLiteral;
import java.math.BigDecimal;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import quorate.impl.UnknownRecord;

/** Reverses {@link MixedCodec#plain}, which forgets Clojure's types, for data that was edited in that form. */
final class PlainData {
    private static final Pattern KEYWORD_NAME = Pattern.compile("[a-z][a-z0-9_]*");

    private PlainData() {}

    /** Data whose plain form is {@code after}. What has not changed is taken from {@code before}, with its types. */
    static Object edited(Object before, Object after) {
        if (isSame(MixedCodec.plain(before), after)) {
            return before;
        }
        Object content = before instanceof UnknownRecord record
                ? record.fields()
                : before instanceof TaggedLiteral tagged ? tagged.form : before;
        return switch (after) {
            case Map<?, ?> fields -> editedMap(content instanceof Map<?, ?> map ? map : Map.of(), fields);
            case List<?> items -> editedList(content instanceof Collection<?> all ? all : List.of(), items);
            case null, default -> after;
        };
    }

    private static Object editedMap(Map<?, ?> before, Map<?, ?> after) {
        Map<String, Map.Entry<?, ?>> byName = new HashMap<>();
        before.entrySet().forEach(entry -> byName.put(MixedCodec.fieldName(entry.getKey()), entry));
        boolean keywords = before.keySet().stream().allMatch(Keyword.class::isInstance);
        IPersistentMap edited = PersistentArrayMap.EMPTY;
        for (Map.Entry<?, ?> field : after.entrySet()) {
            String name = (String) field.getKey();
            Map.Entry<?, ?> old = byName.get(name);
            Object newKey = keywords && KEYWORD_NAME.matcher(name).matches() ? keyword(name) : name;
            edited = old == null
                    ? edited.assoc(newKey, edited(null, field.getValue()))
                    : edited.assoc(old.getKey(), edited(old.getValue(), field.getValue()));
        }
        return edited;
    }

    private static Keyword keyword(String name) {
        return Keyword.intern(name.replace('_', '-'));
    }

    /** An element that has only moved keeps its types too. */
    private static Object editedList(Collection<?> before, List<?> after) {
        List<?> old = new ArrayList<>(before);
        Map<Object, Object> unchanged = new HashMap<>();
        old.forEach(item -> unchanged.put(MixedCodec.plain(item), item));
        return PersistentVector.create(IntStream.range(0, after.size())
                .mapToObj(i -> edited(unchanged.getOrDefault(after.get(i), i < old.size() ? old.get(i) : null),
                        after.get(i)))
                .toList());
    }

    /** A number may come back in another class. */
    private static boolean isSame(Object left, Object right) {
        if (left instanceof Map<?, ?> a && right instanceof Map<?, ?> b) {
            return a.keySet().equals(b.keySet()) && a.keySet().stream().allMatch(key -> isSame(a.get(key), b.get(key)));
        }
        if (left instanceof List<?> a && right instanceof List<?> b) {
            return a.size() == b.size() && IntStream.range(0, a.size()).allMatch(i -> isSame(a.get(i), b.get(i)));
        }
        if (left instanceof Double a && right instanceof BigDecimal b) {
            return Double.isFinite(a) && BigDecimal.valueOf(a).compareTo(b) == 0;
        }
        return left instanceof Number && right instanceof Number
                ? left.toString().equals(right.toString())
                : Objects.equals(left, right);
    }
}
