package quorate.java;

/**
 * The codecs for the queries of a state machine, shared by its servers and clients.
 *
 * @param queries encodes queries
 * @param answers encodes their answers, unless they are null
 * @param <Q> the type of the queries
 * @param <A> the type of their answers
 */
public record QueryCodec<Q, A>(Codec<Q> queries, Codec<A> answers) {
    /**
     * Creates the pair.
     *
     * @param queries must not be null
     * @param answers must not be null
     */
    public QueryCodec {
        Args.given(queries, "queries");
        Args.given(answers, "answers");
    }
}
