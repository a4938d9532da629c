package quorate.java;

/**
 * Everything that a {@link ReplicatedState} needs to be stored, as one value that can stand beside the state's class.
 *
 * @param commands for commands, which go to disk and to the other servers
 * @param states for states, which are written to snapshots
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
