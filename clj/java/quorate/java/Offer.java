package quorate.java;

/**
 * The result of {@link JobQueue#offer}.
 *
 * @param id the job's id
 * @param result what happened
 */
public record Offer(JobId id, Result result) {
    /** What an offer did. */
    public enum Result {
        /** The job is new. */
        ADDED,
        /** A job with this id exists; nothing was written. */
        DUPLICATE,
        /**
         * The job replaced a waiting one with this id or, with {@link JobOption#successor}, will follow a held one.
         * {@link JobQueue#offerSuccessor} tells the two apart.
         */
        REPLACED
    }

    static Offer of(Object offer) {
        Result result = isSuccessor(offer) ? Result.REPLACED : Clj.constant(offer, "status", Result.class);
        return new Offer(new JobId(Clj.get(offer, "id")), result);
    }

    static boolean isSuccessor(Object offer) {
        return Clj.get(offer, "status") == Clj.key("successor");
    }
}
