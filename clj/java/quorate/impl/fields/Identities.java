package quorate.impl.fields;

import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.function.Function;
import java.util.stream.Collectors;
import java.util.stream.IntStream;

/**
 * Finds the stored elements of a collection among the written ones, for every codec that keeps unknown fields. An
 * element is identified by its id if that is unique, and otherwise by all its known fields. Its position alone is never
 * enough: an edited element looks exactly like a new one in the same place.
 *
 * @param stored the identity of each stored element
 * @param written the identity of each written element
 */
public record Identities(List<Object> stored, List<Object> written) {
    private record ById(Object id) {}

    private record ByContent(Object content) {}

    /**
     * @param id returns an element's id, or null if it has none
     * @param content returns an element's known fields in a form that {@code equals} compares, or null if it is
     *     undecodable
     */
    public static <E> Identities of(
            List<E> stored, List<E> written, Function<E, Object> id, Function<E, Object> content) {
        List<Object> storedIds = stored.stream().map(id).toList();
        List<Object> writtenIds = written.stream().map(id).toList();
        Set<Object> repeated = repeated(storedIds);
        repeated.addAll(repeated(writtenIds));
        return new Identities(
                identify(stored, storedIds, repeated, content), identify(written, writtenIds, repeated, content));
    }

    private static Set<Object> repeated(List<Object> ids) {
        Set<Object> seen = new HashSet<>();
        return ids.stream().filter(id -> !seen.add(id)).collect(Collectors.toCollection(HashSet::new));
    }

    private static <E> List<Object> identify(
            List<E> elements, List<Object> ids, Set<Object> repeated, Function<E, Object> content) {
        return IntStream.range(0, elements.size())
                .mapToObj(i -> ids.get(i) == null || repeated.contains(ids.get(i))
                        ? byContent(content.apply(elements.get(i)))
                        : new ById(ids.get(i)))
                .toList();
    }

    /** An undecodable element equals no other. */
    private static Object byContent(Object content) {
        return content == null ? new Object() : new ByContent(content);
    }

    /** A copy of Clojure data whose {@code equals} also works for byte arrays and NaN. */
    public static Object comparable(Object data) {
        if (data instanceof Map<?, ?> map) {
            Map<Object, Object> copy = new HashMap<>();
            map.forEach((key, value) -> copy.put(comparable(key), comparable(value)));
            return copy;
        }
        if (data instanceof Set<?> set) {
            return set.stream().map(Identities::comparable).collect(Collectors.toCollection(HashSet::new));
        }
        if (data instanceof List<?> list) {
            return list.stream().map(Identities::comparable).toList();
        }
        return data instanceof byte[] bytes ? ByteBuffer.wrap(bytes) : data;
    }

    /** For each written element, the indexes of the stored elements with its identity. */
    public List<List<Integer>> matches() {
        Map<Object, List<Integer>> found = indexes(stored, 0, stored.size());
        return written.stream()
                .map(identity -> found.getOrDefault(identity, List.of()))
                .toList();
    }

    /**
     * Maps indexes of a written list to those of the stored {@code elements}, one to one. Elements with the same
     * identity are told apart by an unchanged start or end of the list, or by their order if there are as many as
     * before. Otherwise they stay unpaired, since a guess could give one the fields of another.
     */
    public Map<Integer, Integer> pairs(List<?> elements) {
        int before = stored.size();
        int after = written.size();
        int shorter = Math.min(before, after);
        int head = 0;
        while (head < shorter && stored.get(head).equals(written.get(head))) {
            head++;
        }
        int tail = 0;
        while (tail < shorter && stored.get(before - 1 - tail).equals(written.get(after - 1 - tail))) {
            tail++;
        }
        // Where the two overlap, an addition is taken to be the later element, but a removal could be any of them.
        int overlap = Math.max(0, head + tail - shorter);
        tail -= overlap;
        head -= after < before ? overlap : 0;

        Map<Integer, Integer> pairs = new HashMap<>();
        for (int i = 0; i < head; i++) {
            pairs.put(i, i);
        }
        for (int i = 1; i <= tail; i++) {
            pairs.put(after - i, before - i);
        }
        Map<Object, List<Integer>> candidates = indexes(stored, head, before - tail);
        indexes(written, head, after - tail).forEach((identity, to) -> {
            List<Integer> from = candidates.getOrDefault(identity, List.of());
            if (from.size() == to.size() || from.size() > to.size() && alike(elements, from)) {
                for (int i = 0; i < to.size(); i++) {
                    pairs.put(to.get(i), from.get(i));
                }
            }
        });
        return pairs;
    }

    /**
     * For the components of one type: which of the stored {@code values} became the written one at {@code to}. That is
     * its predecessor in the same place, unless the identities show a move. Null if it is new, or in doubt.
     */
    public <E> E origin(int to, List<E> values) {
        if (!changed(to)) {
            return values.get(to);
        }
        boolean vacated = values.get(to) == null
                || IntStream.range(0, written.size())
                        .anyMatch(i -> changed(i) && written.get(i).equals(stored.get(to)));
        List<Integer> from = indexes(stored, 0, stored.size()).get(written.get(to));
        if (from == null) {
            return vacated ? null : values.get(to);
        }
        List<Integer> moved = from.stream().filter(this::changed).toList();
        // A copy of another component looks exactly like an edit that made the two equal.
        if (moved.isEmpty() && !vacated) {
            return null;
        }
        List<Integer> candidates = moved.isEmpty() ? from : moved;
        return alike(values, candidates) ? values.get(candidates.getFirst()) : null;
    }

    private boolean changed(int index) {
        return !stored.get(index).equals(written.get(index));
    }

    private static boolean alike(List<?> elements, List<Integer> indexes) {
        return indexes.stream().map(i -> comparable(elements.get(i))).distinct().count() == 1;
    }

    private static Map<Object, List<Integer>> indexes(List<Object> identities, int from, int to) {
        Map<Object, List<Integer>> found = new HashMap<>();
        for (int i = from; i < to; i++) {
            found.computeIfAbsent(identities.get(i), identity -> new ArrayList<>()).add(i);
        }
        return found;
    }
}
