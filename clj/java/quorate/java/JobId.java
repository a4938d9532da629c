package quorate.java;

import clojure.lang.Util;

/**
 * Identifies a job in its queue. An id that the application chose never equals a generated one, so cancelling order "7"
 * cannot hit an unrelated job numbered 7.
 */
public final class JobId {
    final Object inner;

    JobId(Object inner) {
        this.inner = inner;
    }

    /**
     * Refers to a job that was put with {@link JobOption#id}.
     *
     * @param id the same string
     * @return the id
     */
    public static JobId of(String id) {
        Args.given(id, "id");
        return new JobId(id);
    }

    /**
     * Refers to a job that was put without an id.
     *
     * @param number the result of {@link JobQueue#put}, as a number
     * @return the id
     */
    public static JobId generated(long number) {
        return new JobId(number);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof JobId that && Util.equiv(inner, that.inner);
    }

    @Override
    public int hashCode() {
        return Util.hasheq(inner);
    }

    /** Returns the same text as {@link Job#id}. */
    @Override
    public String toString() {
        return String.valueOf(inner);
    }
}
