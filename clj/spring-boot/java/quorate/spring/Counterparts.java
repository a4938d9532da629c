package quorate.spring;

import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.stream.Stream;

/**
 * Finds the elements of a JSON array again after it was decoded and encoded. That reorders a set, or a list that a
 * constructor sorts; it also drops unknown properties and fills in missing ones.
 */
final class Counterparts {
    private static final double CONFLICT = Double.POSITIVE_INFINITY;

    private Counterparts() {}

    /** For each element of {@code json}, its index in {@code known}; null if it is gone or in doubt. */
    static List<Integer> find(List<?> json, List<?> known, boolean ordered) {
        boolean inPlace = json.size() == known.size() && (ordered || json.size() == 1);
        List<Object> names = sharedScalars(json, known);
        Map<Object, List<Integer>> candidates = new HashMap<>();
        for (int i = 0; i < known.size(); i++) {
            candidates.computeIfAbsent(fingerprint(known.get(i), names), absent -> new ArrayList<>()).add(i);
        }
        List<Integer> found = new ArrayList<>();
        for (int i = 0; i < json.size(); i++) {
            Object element = json.get(i);
            Integer index = inPlace && distance(element, known.get(i)) < CONFLICT
                    ? Integer.valueOf(i)
                    : nearest(element, known, candidates.getOrDefault(fingerprint(element, names), List.of()));
            found.add(index);
        }
        // The round trip can also normalize a value, such as a date.
        if (inPlace && isInOrder(found)) {
            for (int i = 0; i < found.size(); i++) {
                found.set(i, i);
            }
        }
        return found;
    }

    private static boolean isInOrder(List<Integer> found) {
        for (int i = 0; i < found.size(); i++) {
            if (found.get(i) != null && found.get(i) != i) {
                return false;
            }
        }
        return true;
    }

    /** The scalar properties that all objects have. Indexing by them keeps the search of a large set linear. */
    private static List<Object> sharedScalars(List<?> json, List<?> known) {
        List<Map<?, ?>> objects = Stream.concat(json.stream(), known.stream())
                .filter(Map.class::isInstance)
                .<Map<?, ?>>map(object -> (Map<?, ?>) object)
                .toList();
        List<Object> names = new ArrayList<>(objects.isEmpty() ? List.of() : objects.getFirst().keySet());
        for (Map<?, ?> object : objects) {
            names.removeIf(name -> object.get(name) == null || JsonTree.isContainer(object.get(name)));
        }
        return names;
    }

    private static Object fingerprint(Object element, List<Object> names) {
        if (element instanceof Map<?, ?> object) {
            return names.stream().map(object::get).toList();
        }
        return element instanceof List<?> array ? array.size() : element;
    }

    private static Integer nearest(Object element, List<?> known, List<Integer> candidates) {
        Integer nearest = null;
        double least = CONFLICT;
        for (int candidate : candidates) {
            Object other = known.get(candidate);
            double distance = distance(element, other);
            if (distance < least) {
                least = distance;
                nearest = candidate;
            } else if (distance == least && nearest != null && !Objects.equals(known.get(nearest), other)) {
                nearest = null;
            }
        }
        return nearest;
    }

    /** The number of properties that only one side has, or {@link #CONFLICT} if they disagree on any other. */
    private static double distance(Object json, Object known) {
        if (json instanceof Map<?, ?> left && known instanceof Map<?, ?> right) {
            double sum = right.entrySet().stream()
                    .filter(member -> member.getValue() != null && !left.containsKey(member.getKey()))
                    .count();
            for (Map.Entry<?, ?> member : left.entrySet()) {
                sum += distance(member.getValue(), right.get(member.getKey()));
                if (sum == CONFLICT) {
                    break;
                }
            }
            return sum;
        }
        if (json instanceof List<?> left && known instanceof List<?> right && left.size() == right.size()) {
            return distance(left, right);
        }
        if (Objects.equals(json, known)) {
            return 0;
        }
        return json == null || known == null ? 1 : CONFLICT;
    }

    /** Arrays in another order may be the same set, but those in the same order are nearer. */
    private static double distance(List<?> json, List<?> known) {
        double sum = 0;
        for (int i = 0; i < json.size() && sum < CONFLICT; i++) {
            Object element = json.get(i);
            double inPlace = distance(element, known.get(i));
            sum += inPlace < CONFLICT
                    ? inPlace
                    : 1 + known.stream().mapToDouble(other -> distance(element, other)).min().orElseThrow();
        }
        return sum;
    }
}
