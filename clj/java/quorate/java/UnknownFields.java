package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.PersistentHashSet;
import java.util.ArrayList;
import java.util.Collection;
import java.util.Collections;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.function.UnaryOperator;
import quorate.impl.fields.Identities;

/**
 * Copies the fields that a record does not declare from a stored value to the value that replaces it. There is one
 * instance for each type within a record. All values are Clojure data, and the stored one may have any shape.
 */
interface UnknownFields {
    /** For types that contain no record. */
    UnknownFields NONE = new UnknownFields() {
        @Override
        public boolean in(Object stored) {
            return false;
        }

        @Override
        public Object keep(Object stored, Object written) {
            return written;
        }
    };

    /** Whether {@code stored} has an unknown field at any depth. */
    boolean in(Object stored);

    /** Returns {@code written}, which may be null, with the unknown fields of {@code stored}. */
    Object keep(Object stored, Object written);

    /** The value of a record's {@link Codec.Id}; null if there is none. */
    default Object id(Object data) {
        return null;
    }

    /** Whether {@code written} is a version of {@code stored}, whatever its other fields are. */
    default boolean sameRecord(Object stored, Object written) {
        return false;
    }

    /**
     * The type of a component, element, key or value.
     *
     * @param known decodes data and encodes it again, which leaves only what this version can see
     */
    record Part(UnknownFields unknown, UnaryOperator<Object> known) {
        Identities identities(List<Object> stored, List<Object> written) {
            return Identities.of(stored, written, unknown::id, this::content);
        }

        /** In a list, because null is a valid element. */
        private Object content(Object element) {
            return Undecodable.orNull(() -> Collections.singletonList(Identities.comparable(known.apply(element))));
        }
    }

    /**
     * A record.
     *
     * @param components by key; filled in later, because a record can contain itself
     * @param siblings the keys of the components, grouped by type
     * @param identifiedByKey see {@link Codec.IdentifiedByKey}
     */
    record OfRecord(
            Map<Object, Part> components,
            Collection<List<Object>> siblings,
            List<Object> ids,
            Set<Object> retired,
            boolean identifiedByKey)
            implements UnknownFields {
        @Override
        public boolean in(Object stored) {
            if (RecordMapper.untagged(stored) instanceof Map<?, ?> fields) {
                for (Map.Entry<?, ?> field : fields.entrySet()) {
                    Part part = components.get(field.getKey());
                    if (part == null ? !retired.contains(field.getKey()) : part.unknown().in(field.getValue())) {
                        return true;
                    }
                }
            }
            return false;
        }

        @Override
        public Object keep(Object stored, Object written) {
            if (written == null || !(RecordMapper.untagged(stored) instanceof Map<?, ?> fields)) {
                return written;
            }
            Object id = id(stored);
            if (id != null && !id.equals(id(written))) {
                return written;
            }
            IPersistentMap kept = (IPersistentMap) written;
            for (Map.Entry<?, ?> field : fields.entrySet()) {
                if (!components.containsKey(field.getKey()) && !retired.contains(field.getKey())) {
                    kept = kept.assoc(field.getKey(), field.getValue());
                }
            }
            for (List<Object> keys : siblings) {
                kept = keepNested(keys, fields, kept);
            }
            return kept;
        }

        /** Handles the components of one type together, because a value may have moved between them. */
        private IPersistentMap keepNested(List<Object> keys, Map<?, ?> stored, IPersistentMap written) {
            Part type = components.get(keys.getFirst());
            List<Object> before = keys.stream().<Object>map(stored::get).toList();
            if (before.stream().noneMatch(type.unknown()::in)) {
                return written;
            }
            List<Object> after = keys.stream().map(written::valAt).toList();
            Identities identities = keys.size() == 1 ? null : type.identities(before, after);
            IPersistentMap kept = written;
            for (int to = 0; to < keys.size(); to++) {
                if (after.get(to) != null) {
                    Object origin = identities == null ? before.get(to) : identities.origin(to, before);
                    kept = kept.assoc(keys.get(to), type.unknown().keep(origin, after.get(to)));
                }
            }
            return kept;
        }

        @Override
        public boolean sameRecord(Object stored, Object written) {
            Object id = id(stored);
            return identifiedByKey || id != null && id.equals(id(written));
        }

        @Override
        public Object id(Object data) {
            if (ids.isEmpty() || !(RecordMapper.untagged(data) instanceof Map<?, ?> fields)) {
                return null;
            }
            List<Object> id = Undecodable.orNull(() -> ids.stream()
                    .map(key -> Identities.comparable(components.get(key).known().apply(fields.get(key))))
                    .toList());
            return id == null || id.stream().allMatch(Objects::isNull) ? null : id;
        }
    }

    /** A list. */
    record OfList(Part element) implements UnknownFields {
        @Override
        public boolean in(Object stored) {
            return stored instanceof Collection<?> all && all.stream().anyMatch(element.unknown()::in);
        }

        @Override
        public Object keep(Object stored, Object written) {
            if (written == null || !in(stored)) {
                return written;
            }
            List<Object> before = new ArrayList<>((Collection<?>) stored);
            List<Object> after = new ArrayList<>((Collection<?>) written);
            element.identities(before, after)
                    .pairs(before)
                    .forEach((to, from) -> after.set(to, element.unknown().keep(before.get(from), after.get(to))));
            return Clj.vector(after.toArray());
        }
    }

    /** A set. Stored elements that differ only in unknown fields are read as one, and stay or go together. */
    record OfSet(Part element) implements UnknownFields {
        @Override
        public boolean in(Object stored) {
            return stored instanceof Collection<?> all && all.stream().anyMatch(element.unknown()::in);
        }

        @Override
        public Object keep(Object stored, Object written) {
            if (written == null || !in(stored)) {
                return written;
            }
            List<Object> before = new ArrayList<>((Collection<?>) stored);
            List<Object> after = new ArrayList<>((Collection<?>) written);
            List<List<Integer>> matches = element.identities(before, after).matches();
            List<Object> kept = new ArrayList<>();
            for (int to = 0; to < after.size(); to++) {
                if (matches.get(to).isEmpty()) {
                    kept.add(after.get(to));
                }
                for (int from : matches.get(to)) {
                    kept.add(element.unknown().keep(before.get(from), after.get(to)));
                }
            }
            return PersistentHashSet.create(kept);
        }
    }

    /** A map. Its keys are treated like the elements of a set. */
    record OfMap(Part key, Part value) implements UnknownFields {
        @Override
        public boolean in(Object stored) {
            return stored instanceof Map<?, ?> all
                    && (all.keySet().stream().anyMatch(key.unknown()::in)
                            || all.values().stream().anyMatch(value.unknown()::in));
        }

        @Override
        public Object keep(Object stored, Object written) {
            if (written == null || !in(stored)) {
                return written;
            }
            Map<?, ?> old = (Map<?, ?>) stored;
            Map<?, ?> fresh = (Map<?, ?>) written;
            List<Object> before = new ArrayList<>(old.keySet());
            List<Object> after = new ArrayList<>(fresh.keySet());
            List<List<Integer>> matches = key.identities(before, after).matches();
            IPersistentMap kept = Clj.map();
            for (int to = 0; to < after.size(); to++) {
                Object name = after.get(to);
                List<Integer> found = matches.get(to);
                if (found.isEmpty()) {
                    kept = kept.assoc(name, fresh.get(name));
                }
                for (int from : found) {
                    Object present = old.get(before.get(from));
                    // Of the keys that are read as one, only the last one's value is visible.
                    boolean visible = from == found.getLast();
                    kept = kept.assoc(
                            key.unknown().keep(before.get(from), name),
                            visible ? value.unknown().keep(present, fresh.get(name)) : present);
                }
            }
            return kept;
        }
    }
}
