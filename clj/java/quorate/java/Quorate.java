package quorate.java;

/**
 * Replicated, durable state inside this program.
 *
 * <pre>{@code
 * try (KvStore store = Quorate.kv("a").servers(addresses).directory(path).open()) {
 *     store.put("cart/ann", bytes, PutOption.ifAbsent()).get();
 * }
 * }</pre>
 *
 * <p>All calls return at once, with a {@link java.util.concurrent.CompletableFuture} that fails with a {@link QuorateException}. A write is done when a majority of
 * the servers has it on disk.
 *
 * <p>A call that is wrong in itself throws at once: a {@link NullPointerException} for null, unless its description allows that, and otherwise a {@link QuorateException}
 * with the reason {@link QuorateException.Reason#INVALID}. Durations are rounded up to milliseconds; they count up to 100 years, and up to a day for one request.
 */
public final class Quorate {
    private Quorate() {}

    /**
     * A key-value store.
     *
     * @param name of this server, unique in its cluster
     * @return its settings, for {@link KvStore.Builder#open}
     */
    public static KvStore.Builder kv(String name) {
        Args.given(name, "name");
        return new KvStore.Builder(name);
    }

    /**
     * A state of your own, which all servers change in the same way.
     *
     * @param name of this server, unique in its cluster
     * @param initial the first state
     * @param apply makes the next state of a state and a command. It must do the same on every server: no clock, no random numbers, nothing from outside
     * @param <S> the type of the state, which cannot be changed
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return its settings, for {@link ReplicatedState.Builder#open}
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> state(String name, S initial, ReplicatedState.Apply<S, C, R> apply) {
        Args.given(name, "name");
        Args.given(initial, "initial");
        Args.given(apply, "apply");
        return new ReplicatedState.Builder<>(name, initial, apply);
    }

    /**
     * {@link #state(String, Object, ReplicatedState.Apply)} on a server with the name {@code local}, for a program that runs alone, and for tests.
     *
     * @param initial the first state
     * @param apply makes the next state of a state and a command. It runs again after a restart, and must then do the same
     * @param <S> the type of the state, which cannot be changed
     * @param <C> the type of the commands
     * @param <R> the type of their results
     * @return its settings, for {@link ReplicatedState.Builder#open}
     */
    public static <S, C, R> ReplicatedState.Builder<S, C, R> state(S initial, ReplicatedState.Apply<S, C, R> apply) {
        return state("local", initial, apply);
    }
}
