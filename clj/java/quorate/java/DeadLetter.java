package quorate.java;

import clojure.lang.IPersistentMap;
import java.util.Arrays;
import java.util.function.Function;

/**
 * A job that failed permanently. See {@link JobQueue#deadLetters}.
 *
 * @param job the payload
 * @param reason why it failed
 * @param attempts the number of attempts
 * @param id the job's id
 * @param <T> the type of the job
 */
public record DeadLetter<T>(T job, String reason, int attempts, String id) {
    static <T> DeadLetter<T> of(Object letter, Function<Object, T> read) {
        return new DeadLetter<>(
                read.apply(Clj.payload(letter, "job")),
                Clj.text(letter, "reason"),
                (int) Clj.numberOr(letter, "attempts", 0),
                Clj.text(letter, "id"));
    }

    IPersistentMap written(Function<T, Object> write) {
        return Clj.map("job", write.apply(job), "reason", reason, "attempts", (long) attempts, "id", id);
    }

    /** Compares jobs that are arrays by their elements. */
    @Override
    public boolean equals(Object other) {
        return other instanceof DeadLetter<?> that && Arrays.deepEquals(parts(), that.parts());
    }

    @Override
    public int hashCode() {
        return Arrays.deepHashCode(parts());
    }

    private Object[] parts() {
        return new Object[] {job, reason, attempts, id};
    }
}
