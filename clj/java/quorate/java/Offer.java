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
        /** The job replaced a waiting one with this id. */
        REPLACED
    }

    static Offer of(Object offer) {
        return new Offer(new JobId(Clj.get(offer, "id")), Clj.constant(offer, "status", Result.class));
    }
}
