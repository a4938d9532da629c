package quorate.java;

import clojure.lang.Keyword;
import java.util.Collection;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import quorate.impl.fields.Letters;

/** Reads dead letters as letters, and never as their jobs. */
final class LetterCodecs {
    private static final Keyword JOB = Keyword.intern("job");

    private LetterCodecs() {}

    static <T> Codec<DeadLetter<T>> of(Codec<T> jobs) {
        return new EdnCodec<>(
                data -> {
                    if (!hasLetterFields(data)) {
                        throw QuorateException.undecodable("This value is not a dead letter. Open the queue that"
                                + " deadLettersTo names, or read the value with the codec of the jobs.");
                    }
                    return DeadLetter.of(data, job -> Bytes.read(jobs, job));
                },
                letter -> letter.written(job -> Bytes.write(jobs, job)),
                UnknownFields.NONE,
                null);
    }

    /** Throws if {@code data} is a letter, and the record with these {@code keys} is the type of a job. */
    static void refuseAsJob(Object data, Class<?> record, Collection<?> keys) {
        if (data instanceof Map<?, ?> letter && Letters.isLetter(letter)) {
            Set<?> job = RecordMapper.untagged(letter.get(JOB)) instanceof Map<?, ?> map ? map.keySet() : Set.of();
            if (Letters.isJobType(names(keys), names(letter.keySet()), names(job))) {
                throw QuorateException.undecodable("This value is a dead letter, not a " + record.getSimpleName()
                        + ". Read it as a DeadLetter<" + record.getSimpleName()
                        + ">, with JobQueue.deadLetters or Codec.deadLetter.");
            }
        }
    }

    /** Also true of a letter that a program has stored again. */
    private static boolean hasLetterFields(Object data) {
        return data instanceof Map<?, ?> map
                && Letters.FIELDS.stream().allMatch(field -> map.containsKey(Keyword.intern(field)));
    }

    private static Set<String> names(Collection<?> keys) {
        return keys.stream()
                .map(key -> key instanceof Keyword keyword ? keyword.sym.toString() : String.valueOf(key))
                .collect(Collectors.toSet());
    }
}
