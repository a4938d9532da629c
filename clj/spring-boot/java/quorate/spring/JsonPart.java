package quorate.spring;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.Function;

/**
 * A part of a JSON document, beside what this version writes once it has read the document. Comparing the two finds
 * the unknown properties without interpreting Jackson's annotations: type ids, unwrapped properties and those of an
 * any-setter all come back. A JSON null has no part.
 *
 * @param json as in a {@link JsonTree}
 * @param known the same part after that round trip; null if it did not come back
 * @param bean the class of an object that is not a map; otherwise null
 * @param members of an object, by the names under which this version writes them
 * @param elements of an array
 * @param unknown the properties of a bean that did not come back, and that its class does not declare
 * @param hasUnknown whether there are any, at any depth
 */
record JsonPart(
        Kind kind,
        Object json,
        Object known,
        JsonClass bean,
        Map<String, JsonPart> members,
        List<JsonPart> elements,
        Map<String, Object> unknown,
        boolean hasUnknown) {
    enum Kind {
        /** A scalar, or something that comes back in another shape. */
        OPAQUE,
        OBJECT,
        LIST,
        SET,
        /** An object or array around a type id and a value, which is the only member. */
        WRAPPER
    }

    /** Null if {@code json} is. */
    static JsonPart of(Object json, JsonTree known, Function<Class<?>, JsonClass> describe) {
        return new Builder(known.classes(), describe).part(json, known.root(), "");
    }

    private JsonPart unwrapped() {
        return kind == Kind.WRAPPER ? members.values().iterator().next().unwrapped() : this;
    }

    /** Null if it has none. */
    Object id() {
        JsonPart part = unwrapped();
        return part.bean == null ? null : part.bean.id((Map<?, ?>) part.known);
    }

    boolean isSameRecord(JsonPart written) {
        JsonClass type = unwrapped().bean;
        return type != null
                && type == written.unwrapped().bean
                && (type.isIdentifiedByKey() || id() != null && id().equals(written.id()));
    }

    private record Builder(Map<String, Class<?>> classes, Function<Class<?>, JsonClass> describe) {
        JsonPart part(Object json, Object known, String pointer) {
            if (json instanceof Map<?, ?> members && known instanceof Map<?, ?> knownMembers) {
                return object(members, knownMembers, pointer);
            }
            if (json instanceof List<?> elements && known instanceof List<?> knownElements) {
                return array(elements, knownElements, pointer);
            }
            return json == null ? null : opaque(json, known);
        }

        private static JsonPart opaque(Object json, Object known) {
            return new JsonPart(Kind.OPAQUE, json, known, null, Map.of(), List.of(), Map.of(), false);
        }

        private JsonPart object(Map<?, ?> json, Map<?, ?> known, String pointer) {
            Class<?> source = classes.get(pointer);
            JsonClass bean = source == null || Map.class.isAssignableFrom(source) ? null : describe.apply(source);
            Map<String, JsonPart> members = new LinkedHashMap<>();
            Map<String, Object> unknown = new LinkedHashMap<>();
            json.forEach((key, value) -> {
                String name = bean == null || known.containsKey(key) ? (String) key : bean.writtenName((String) key);
                if (bean != null && !known.containsKey(name) && !bean.declares(name)) {
                    unknown.put(name, value);
                } else if (value != null) {
                    members.put(name, part(value, known.get(name), JsonTree.pointer(pointer, name)));
                }
            });
            Kind kind = source == null && json.size() == 1 && members.size() == 1 ? Kind.WRAPPER : Kind.OBJECT;
            boolean hasUnknown = !unknown.isEmpty() || members.values().stream().anyMatch(JsonPart::hasUnknown);
            return new JsonPart(kind, json, known, bean, members, List.of(), unknown, hasUnknown);
        }

        private JsonPart array(List<?> json, List<?> known, String pointer) {
            if (json.stream().noneMatch(JsonTree::isContainer)) {
                return opaque(json, known);
            }
            Class<?> source = classes.get(pointer);
            if (source == null && json.size() == 2 && known.size() == 2 && json.get(0) instanceof String typeId) {
                JsonPart value = part(json.get(1), known.get(1), JsonTree.pointer(pointer, 1));
                return new JsonPart(
                        Kind.WRAPPER, json, known, null, Map.of(typeId, value), List.of(), Map.of(), value.hasUnknown);
            }
            Kind kind = source != null && Set.class.isAssignableFrom(source) ? Kind.SET : Kind.LIST;
            List<Integer> counterparts = Counterparts.find(json, known, kind == Kind.LIST);
            List<JsonPart> elements = new ArrayList<>();
            for (int i = 0; i < json.size(); i++) {
                Integer found = counterparts.get(i);
                elements.add(found == null
                        ? part(json.get(i), null, null)
                        : part(json.get(i), known.get(found), JsonTree.pointer(pointer, found)));
            }
            boolean hasUnknown = elements.stream().filter(Objects::nonNull).anyMatch(JsonPart::hasUnknown);
            return new JsonPart(kind, json, known, null, Map.of(), elements, Map.of(), hasUnknown);
        }
    }
}
