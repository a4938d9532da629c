package quorate.java;

/**
 * The entry point for embedding replicated, durable state, or connecting to it.
 *
 * <pre>{@code
 * try (KvStore store = Quorate.kv("a").servers(addresses).directory(path).open()) {
 *     store.put("cart/ann", bytes, PutOption.ifAbsent()).get();
 * }
 * }</pre>
 *
 * <p>Asynchronous calls return a {@link java.util.concurrent.CompletableFuture} that fails with a
 * {@link QuorateException}. A write is <i>committed</i> once a quorum of servers has it on disk.
 *
 * <p>Invalid calls throw immediately: {@link NullPointerException} for a null argument, unless documented otherwise, or
 * {@link QuorateException} with {@link QuorateException.Reason#INVALID}. Durations are rounded up to milliseconds and
 * capped at 100 years, or one day for a request timeout.
 */
public final class Quorate {
    private Quorate() {}

    /**
     * Configures a client of a running cluster.
     *
     * @param servers the {@code host:port} of each server's client port; one reachable server is enough
     * @return a builder
     */
    public static ClientOptions connect(String... servers) {
        Args.given(servers, "servers");
        for (String server : servers) {
            Args.given(server, "servers");
        }
        return new ClientOptions(
                Clj.map("servers", Clj.vector((Object[]) servers.clone())),
                Clj.function("quorate.kv", "connect"),
                Clj.function("quorate.raft", "connect"));
    }

    /**
     * Configures a key-value store.
     *
     * @param name the name of this server, unique in its cluster
     * @return a builder
     */
    public static KvStore.Builder kv(String name) {
        Args.given(name, "name");
        return new KvStore.Builder(name);
    }

    /**
     * Configures a replicated state machine.
     *
     * @param name the name of this server, unique in its cluster
     * @param initial the initial state
     * @param apply the transition function. It must be deterministic: no clock, random numbers or I/O
     * @param <S> the type of the state, which must be immutable
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return a builder
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> state(
            String name, S initial, ReplicatedState.Apply<S, C, R> apply) {
        Args.given(name, "name");
        Args.given(initial, "initial");
        Args.given(apply, "apply");
        return new ReplicatedState.Builder<>(name, initial, (state, command, context) -> apply.apply(state, command));
    }

    /**
     * Like {@link #state(String, Object, ReplicatedState.Apply)} with the server name {@code local}, for single servers
     * and tests.
     *
     * @param initial the initial state
     * @param apply the transition function. It must be deterministic, because commands are replayed after a restart
     * @param <S> the type of the state, which must be immutable
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return a builder
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> state(S initial, ReplicatedState.Apply<S, C, R> apply) {
        return state("local", initial, apply);
    }

    /**
     * Like {@link #state(String, Object, ReplicatedState.Apply)}, for a transition function that needs the machine
     * version, the time or a random seed.
     *
     * @param name the name of this server, unique in its cluster
     * @param initial the initial state
     * @param transition it must be deterministic: no I/O, and no clock or random numbers but those of its context
     * @param <S> the type of the state, which must be immutable
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return a builder
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> stateMachine(
            String name, S initial, ReplicatedState.Transition<S, C, R> transition) {
        Args.given(name, "name");
        Args.given(initial, "initial");
        Args.given(transition, "transition");
        return new ReplicatedState.Builder<>(name, initial, transition);
    }

    /**
     * Like {@link #stateMachine(String, Object, ReplicatedState.Transition)} with the server name {@code local}, for
     * single servers and tests.
     *
     * @param initial the initial state
     * @param transition it must be deterministic, because commands are replayed after a restart
     * @param <S> the type of the state, which must be immutable
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return a builder
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> stateMachine(
            S initial, ReplicatedState.Transition<S, C, R> transition) {
        return stateMachine("local", initial, transition);
    }
}
