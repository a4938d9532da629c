package quorate.impl.fields;

import java.util.HashSet;
import java.util.Set;
import java.util.function.Predicate;

/**
 * Keeps a dead letter from being read as the job inside it. A codec that ignores unknown fields would return a record
 * of nulls, and its worker would then acknowledge the job's only copy.
 */
public final class Letters {
    private Letters() {}

    /** Whether a map is a dead letter, given a test for its fields. */
    public static boolean isLetter(Predicate<String> hasField) {
        return hasField.test("job") && hasField.test("reason") && hasField.test("attempts");
    }

    /**
     * Whether a type was meant for jobs, as opposed to a program's own record of some of a letter's fields.
     *
     * @param declared the type's fields
     * @param letter the letter's fields
     * @param job the fields of the job in the letter; empty if they cannot be seen
     */
    public static boolean isJobType(Set<String> declared, Set<String> letter, Set<String> job) {
        Set<String> missing = new HashSet<>(declared);
        missing.removeAll(letter);
        if (missing.isEmpty()) {
            // A job such as Order(id) would get the letter's id.
            return !job.isEmpty() && declared.equals(job) && !declared.contains("job");
        }
        boolean readsLetter = declared.stream().anyMatch(field -> letter.contains(field) && !field.equals("id"));
        return !readsLetter || missing.stream().anyMatch(job::contains);
    }
}
