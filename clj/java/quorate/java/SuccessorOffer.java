package quorate.java;

/**
 * The result of {@link JobQueue#offerSuccessor}.
 *
 * @param result what {@link JobQueue#offer} would report
 * @param successor true if a worker held the job, so that the value waits for it to finish
 */
public record SuccessorOffer(Offer.Result result, boolean successor) {
    static SuccessorOffer of(Object offer) {
        return new SuccessorOffer(Offer.of(offer).result(), Offer.isSuccessor(offer));
    }
}
