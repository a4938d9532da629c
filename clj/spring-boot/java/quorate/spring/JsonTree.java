package quorate.spring;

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
