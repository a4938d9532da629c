package quorate.spring;

import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import quorate.impl.fields.Identities;
import quorate.java.Codec;

/** Copies the unknown properties of stored JSON to the JSON that replaces it, by the rules of {@link Codec#record}. */
final class UnknownProperties {
    private UnknownProperties() {}

    /** Returns the JSON of {@code written} with the unknown properties of {@code stored}. Either may be null. */
    static Object keep(JsonPart stored, JsonPart written) {
        if (written == null) {
            return null;
        }
        if (stored == null || !stored.hasUnknown() || stored.kind() != written.kind()) {
            return written.json();
        }
        return switch (written.kind()) {
            case OPAQUE -> written.json();
            case OBJECT -> object(stored, written);
            case LIST -> list(stored, written);
            case SET -> set(stored, written);
            case WRAPPER -> wrapper(stored, written);
        };
    }

    private static Object object(JsonPart stored, JsonPart written) {
        if (stored.bean() != written.bean() || stored.id() != null && !stored.id().equals(written.id())) {
            return written.json();
        }
        Map<Object, Object> kept = new LinkedHashMap<>((Map<?, ?>) written.json());
        stored.unknown().forEach((name, value) -> {
            if (!kept.containsKey(name)) {
                kept.put(name, value);
            }
        });
        for (List<String> names : siblings(stored, written)) {
            List<JsonPart> before = names.stream().map(stored.members()::get).toList();
            if (before.stream().noneMatch(part -> part != null && part.hasUnknown())) {
                continue;
            }
            List<JsonPart> after = names.stream().map(written.members()::get).toList();
            Identities identities = names.size() == 1 ? null : identities(before, after);
            for (int to = 0; to < names.size(); to++) {
                if (after.get(to) != null) {
                    JsonPart origin = identities == null ? before.get(to) : identities.origin(to, before);
                    kept.replace(names.get(to), keep(origin, after.get(to)));
                }
            }
        }
        return kept;
    }

    /** Properties of one type are handled together, because a value may have moved between them. */
    private static Collection<List<String>> siblings(JsonPart stored, JsonPart written) {
        JsonClass bean = written.bean();
        return Stream.concat(stored.members().keySet().stream(), written.members().keySet().stream())
                .distinct()
                .collect(Collectors.groupingBy(name -> bean == null ? name : bean.group(name)))
                .values();
    }

    private static Object list(JsonPart stored, JsonPart written) {
        List<Object> kept = new ArrayList<>((List<?>) written.json());
        identities(stored.elements(), written.elements())
                .pairs((List<?>) stored.json())
                .forEach((to, from) -> kept.set(to, keep(stored.elements().get(from), written.elements().get(to))));
        return kept;
    }

    /** Stored elements that differ only in unknown properties are read as one, and stay or go together. */
    private static Object set(JsonPart stored, JsonPart written) {
        List<List<Integer>> matches = identities(stored.elements(), written.elements()).matches();
        List<Object> kept = new ArrayList<>();
        for (int to = 0; to < matches.size(); to++) {
            JsonPart element = written.elements().get(to);
            if (matches.get(to).isEmpty()) {
                kept.add(keep(null, element));
            }
            matches.get(to).forEach(from -> kept.add(keep(stored.elements().get(from), element)));
        }
        return kept;
    }

    private static Object wrapper(JsonPart stored, JsonPart written) {
        String typeId = written.members().keySet().iterator().next();
        Object value = keep(stored.members().get(typeId), written.members().get(typeId));
        return written.json() instanceof List ? Arrays.asList(typeId, value) : Collections.singletonMap(typeId, value);
    }

    private static Identities identities(List<JsonPart> stored, List<JsonPart> written) {
        Object absent = new Object();
        return Identities.of(
                stored, written, part -> part == null ? null : part.id(), part -> part == null ? absent : part.known());
    }
}
