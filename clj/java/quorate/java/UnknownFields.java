package quorate.java;

import clojure.lang.IPersistentCollection;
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

    /** The keys that this version knows at the top of the data. */
    default Set<Object> keys() {
        return Set.of();
    }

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
        public Set<Object> keys() {
            return components.keySet();
        }

        boolean isUnknown(Object key) {
            return !components.containsKey(key) && !retired.contains(key);
        }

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
                if (isUnknown(field.getKey())) {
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

    /**
     * A sealed interface. Records of different cases are never the same record, whatever their ids are.
     *
     * @param cases by tag; filled in later, because a case can contain its interface
     * @param identifiedByKey see {@link Codec.IdentifiedByKey}
     */
    record OfCases(Map<Object, UnknownFields> cases, boolean identifiedByKey) implements UnknownFields {
        @Override
        public Set<Object> keys() {
            return cases.keySet();
        }

        /** Null unless {@code data} is a case that this version has. */
        private Map.Entry<?, ?> known(Object data) {
            Map.Entry<?, ?> entry = Cases.entry(data);
            return entry != null && cases.containsKey(entry.getKey()) ? entry : null;
        }

        private static boolean sameCase(Map.Entry<?, ?> before, Map.Entry<?, ?> after) {
            return before != null && after != null && before.getKey().equals(after.getKey());
        }

        @Override
        public boolean in(Object stored) {
            Map.Entry<?, ?> entry = known(stored);
            return entry != null && cases.get(entry.getKey()).in(entry.getValue());
        }

        @Override
        public Object keep(Object stored, Object written) {
            Map.Entry<?, ?> before = known(stored);
            Map.Entry<?, ?> after = known(written);
            return sameCase(before, after)
                    ? Cases.tagged(after.getKey(), cases.get(after.getKey()).keep(before.getValue(), after.getValue()))
                    : written;
        }

        @Override
        public boolean sameRecord(Object stored, Object written) {
            Map.Entry<?, ?> before = known(stored);
            Map.Entry<?, ?> after = known(written);
            return sameCase(before, after)
                    && (identifiedByKey || cases.get(after.getKey()).sameRecord(before.getValue(), after.getValue()));
        }

        @Override
        public Object id(Object data) {
            Map.Entry<?, ?> entry = known(data);
            Object id = entry == null ? null : cases.get(entry.getKey()).id(entry.getValue());
            return id == null ? null : List.of(entry.getKey(), id);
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

    /**
     * A set, or the vector of a sequenced one. Stored elements that differ only in unknown fields are read as one, and
     * stay or go together.
     */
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
            return written instanceof Set ? PersistentHashSet.create(kept) : Clj.vector(kept.toArray());
        }
    }

    /** A map, or the {@link Pairs} of a sequenced one. Its keys are treated like the elements of a set. */
    record OfMap(Part key, Part value) implements UnknownFields {
        @Override
        public boolean in(Object stored) {
            Collection<? extends Map.Entry<?, ?>> entries =
                    stored instanceof Map<?, ?> map ? map.entrySet() : Pairs.entries(stored);
            return entries != null && entries.stream().anyMatch(this::inEntry);
        }

        private boolean inEntry(Map.Entry<?, ?> entry) {
            return key.unknown().in(entry.getKey()) || value.unknown().in(entry.getValue());
        }

        @Override
        public Object keep(Object stored, Object written) {
            if (written == null || !in(stored)) {
                return written;
            }
            List<Map.Entry<?, ?>> before = Pairs.entries(stored);
            List<Map.Entry<?, ?>> after = Pairs.entries(written);
            List<List<Integer>> matches = key.identities(keysOf(before), keysOf(after)).matches();
            // A map takes a pair as an entry.
            IPersistentCollection kept = written instanceof Map ? Clj.map() : Clj.vector();
            for (int to = 0; to < after.size(); to++) {
                Map.Entry<?, ?> fresh = after.get(to);
                List<Integer> found = matches.get(to);
                if (found.isEmpty()) {
                    kept = kept.cons(Clj.vector(fresh.getKey(), fresh.getValue()));
                }
                for (int from : found) {
                    Map.Entry<?, ?> old = before.get(from);
                    // Of the keys that are read as one, only the last one's value is visible.
                    boolean visible = from == found.getLast();
                    kept = kept.cons(Clj.vector(
                            key.unknown().keep(old.getKey(), fresh.getKey()),
                            visible ? value.unknown().keep(old.getValue(), fresh.getValue()) : old.getValue()));
                }
            }
            return kept;
        }

        private static List<Object> keysOf(List<Map.Entry<?, ?>> entries) {
            return entries.stream().<Object>map(Map.Entry::getKey).toList();
        }
    }
}
