package quorate.spring;

import java.math.BigDecimal;
import java.math.BigInteger;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Collectors;

/**
 * JSON that was written from a value.
 *
 * @param root an ordered map, a list, a string, a {@link Literal} or null
 * @param classes by JSON pointer, the class from which an object or array was written, if its serializer told Jackson
 */
record JsonTree(Object root, Map<String, Class<?>> classes) {
    /** A number or boolean. It stays text, so that no digit changes. */
    record Literal(String text) {}

    static String pointer(String parent, Object nameOrIndex) {
        return parent + "/" + nameOrIndex.toString().replace("~", "~0").replace("/", "~1");
    }

    static boolean isContainer(Object json) {
        return json instanceof Map || json instanceof List;
    }

    /** Replaces the literals with booleans and numbers. */
    static Object data(Object json) {
        return switch (json) {
            case Map<?, ?> members -> {
                Map<Object, Object> fields = new LinkedHashMap<>();
                members.forEach((name, value) -> fields.put(name, data(value)));
                yield fields;
            }
            case List<?> elements -> elements.stream().map(JsonTree::data).toList();
            case Literal(String text) when text.equals("true") || text.equals("false") -> Boolean.valueOf(text);
            case Literal(String text) -> number(text);
            case null, default -> json;
        };
    }

    private static Number number(String text) {
        if (!text.matches("-?[0-9]+")) {
            return new BigDecimal(text);
        }
        BigInteger whole = new BigInteger(text);
        return whole.bitLength() < Long.SIZE ? Long.valueOf(whole.longValue()) : whole;
    }

    /** A form for {@code equals} that ignores the order of arrays, which may be sets. */
    static Object unordered(Object json) {
        if (json instanceof Map<?, ?> members) {
            return members.entrySet().stream()
                    .collect(Collectors.toMap(Map.Entry::getKey, member -> unordered(member.getValue())));
        }
        if (json instanceof List<?> elements) {
            return elements.stream()
                    .map(JsonTree::unordered)
                    .collect(Collectors.groupingBy(Function.identity(), Collectors.counting()));
        }
        return Optional.ofNullable(json);
    }
}
