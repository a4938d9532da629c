package quorate.impl.fields;

import clojure.lang.IMeta;
import clojure.lang.Keyword;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;

/**
 * Keeps a dead letter from being read as the job inside it. A codec that ignores unknown fields would return a record
 * of nulls, and its worker would then acknowledge the job's only copy.
 */
public final class Letters {
    /** The fields that a map needs to be read as a letter. */
    public static final Set<String> FIELDS = Set.of("job", "reason", "attempts");

    private static final Set<String> FAILURE = Set.of("reason", "attempts");

    /** Set by {@code quorate.impl.codec.dead-letter}. Metadata is never stored. */
    private static final Keyword MARK = Keyword.intern("quorate.impl.codec.dead-letter", "letter");

    /** A dead letter after its conversion to plain Java data, which has no metadata. */
    public static final class Plain extends LinkedHashMap<Object, Object> {
        private static final long serialVersionUID = 1;

        /** Copies the converted fields. */
        public Plain(Map<?, ?> fields) {
            super(fields);
        }
    }

    private Letters() {}

    /** Whether the engine wrote {@code data} as a dead letter. A program's own value may have the same fields. */
    public static boolean isLetter(Object data) {
        return data instanceof IMeta map && map.meta() != null && map.meta().containsKey(MARK);
    }

    /**
     * Whether a type was meant for jobs, as opposed to a program's own record of some of a letter's fields.
     *
     * @param declared the type's fields
     * @param letter the letter's fields
     * @param job the fields of the job in the letter, which may have omitted its nulls; empty if they cannot be seen
     */
    public static boolean isJobType(Set<String> declared, Set<String> letter, Set<String> job) {
        if (declared.containsAll(FIELDS) && !job.containsAll(FIELDS)) {
            return false;
        }
        // A job such as Cancel(id, reason) would get the letter's id and reason.
        boolean readsWholeJob = !job.isEmpty() && declared.containsAll(job) && !declared.contains("job");
        if (readsWholeJob && (declared.equals(job) || !declared.containsAll(FAILURE))) {
            return true;
        }
        Set<String> missing = new HashSet<>(declared);
        missing.removeAll(letter);
        boolean readsLetter = declared.stream().anyMatch(field -> letter.contains(field) && !field.equals("id"));
        return !missing.isEmpty() && (!readsLetter || missing.stream().anyMatch(job::contains));
    }
}
