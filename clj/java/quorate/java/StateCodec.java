package quorate.java;

/**
 * The two codecs of a {@link ReplicatedState}.
 *
 * @param commands encodes commands for the log
 * @param states encodes states for snapshots
 * @param <C> the type of the commands
 * @param <S> the type of the state
 */
public record StateCodec<C, S>(Codec<C> commands, Codec<S> states) {
    /**
     * Both codecs.
     *
     * @param commands not null
     * @param states not null
     */
    public StateCodec {
        Args.given(commands, "commands");
        Args.given(states, "states");
    }
}
