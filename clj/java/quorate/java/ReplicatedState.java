package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import clojure.lang.Symbol;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;

/**
 * A replicated state machine: every server applies the same commands in the same order.
 *
 * @param <S> the type of the state
 * @param <C> the type of the commands
 * @param <R> the type of their results
 */
public final class ReplicatedState<S, C, R> implements AutoCloseable {
    private static final IFn START = Clj.function("quorate.raft", "start");
    private static final IFn CLOSE = Clj.function("quorate.raft", "close");
    private static final IFn SYNC = Clj.function("quorate.raft", "sync");
    private static final IFn STATE = Clj.function("quorate.raft", "state");
    private static final IFn LISTEN = Clj.function("quorate.impl.node.state-watches", "listen!");
    private static final Symbol TAG = Symbol.intern("quorate.java", "state");

    /**
     * The result of applying a command.
     *
     * @param state the next state
     * @param result returned to the caller; may be null
     * @param <S> the type of the state
     * @param <R> the type of the result
     */
    public record Step<S, R>(S state, R result) {
        /**
         * Creates a step.
         *
         * @param state must not be null
         * @param result may be null
         */
        public Step {
            Args.given(state, "state");
        }
    }

    /**
     * The transition function.
     *
     * @param <S> the type of the state
     * @param <C> the type of the commands
     * @param <R> the type of their results
     */
    @FunctionalInterface
    public interface Apply<S, C, R> {
        /**
         * Computes the next state and the caller's result. If it throws, the state is unchanged and the caller receives
         * the exception.
         *
         * @param state the current state, which must not be mutated
         * @param command the command
         * @return never null
         */
        Step<S, R> apply(S state, C command);
    }

    /**
     * The state in a snapshot and in comparisons between the servers.
     *
     * @param value the state itself
     */
    private record Held<S>(S value) {
        @SuppressWarnings("unchecked")
        static <S> S unwrap(Object held) {
            return ((Held<S>) held).value();
        }
    }

    /**
     * Configures a replicated state machine.
     *
     * @param <S> the type of the state
     * @param <C> the type of the commands
     * @param <R> the type of their results
     */
    public static final class Builder<S, C, R> extends ServerOptions<ReplicatedState<S, C, R>, Builder<S, C, R>> {
        private final S initial;
        private final Apply<S, C, R> apply;
        private StateCodec<C, S> codec;
        private Codec<R> results;

        Builder(String name, S initial, Apply<S, C, R> apply) {
            super(name);
            this.initial = initial;
            this.apply = apply;
        }

        @Override
        Builder<S, C, R> self() {
            return this;
        }

        /**
         * Sets the codecs for commands and states. Required. The transition function must not depend on anything that
         * a codec loses, such as the order of a set or map in {@link Codec#record}; {@link #check} tests for that.
         *
         * @param codec both codecs
         * @return this object
         */
        public Builder<S, C, R> codec(StateCodec<C, S> codec) {
            Args.given(codec, "codec");
            this.codec = codec;
            return this;
        }

        /**
         * Like {@link #codec}, with separate arguments.
         *
         * @param commands encodes commands for the log
         * @param states encodes states for snapshots
         * @return this object
         */
        public Builder<S, C, R> codecs(Codec<C> commands, Codec<S> states) {
            return codec(new StateCodec<>(commands, states));
        }

        /**
         * Sets the codec for results, which a {@link StateClient} needs.
         *
         * @param results encodes the result of every command, unless it is null
         * @return this object
         */
        public Builder<S, C, R> results(Codec<R> results) {
            Args.given(results, "results");
            this.results = results;
            return this;
        }

        @Override
        IPersistentMap config() {
            if (codec == null) {
                throw new IllegalStateException(
                        "No codecs are set. Call codecs(..) with one for commands and one for states.");
            }
            // The server must not see what is done to this builder later.
            Codec<S> states = codec.states();
            return Clj.with(
                    settings(),
                    "initial-state",
                    new Held<>(initial),
                    "reducer",
                    reducer(codec.commands(), results),
                    "quorate/state-data",
                    Clj.fn(held -> RecordMapper.made(states) ? encoded(states, held) : null),
                    "readers",
                    Map.of(TAG, Clj.fn(bytes -> new Held<>(Bytes.read(states, bytes)))),
                    "writers",
                    Map.of(Held.class, Clj.fn(held -> RT.vector(TAG, encoded(states, held)))));
        }

        @Override
        ReplicatedState<S, C, R> started(Object node) {
            return new ReplicatedState<>(new Commands<>(node, codec.commands(), results));
        }

        @Override
        public ReplicatedState<S, C, R> open() {
            return start(START);
        }

        /**
         * Tests the state machine for determinism, without starting a server.
         *
         * @param examples varied sample commands, in any order
         * @throws IllegalStateException if the function is not deterministic, or a state does not survive encoding and
         *     decoding. The message shows the shortest failing sequence
         */
        public void check(List<C> examples) {
            Args.given(examples, "examples");
            IPersistentMap config = config();
            Codec<C> commands = codec.commands();
            IFn check = Clj.function("quorate.test", "check-reducer");
            Object report = Clj.call(() -> check.invoke(
                    config.valAt(Clj.key("reducer")),
                    Clj.map(
                            "entries",
                                    examples.stream()
                                            .map(command -> Bytes.write(commands, command))
                                            .toList(),
                            "initial-state", config.valAt(Clj.key("initial-state")),
                            "readers", config.valAt(Clj.key("readers")),
                            "writers", config.valAt(Clj.key("writers")))));
            if (!Clj.truth(report, "ok?")) {
                throw new IllegalStateException(Clj.text(report, "message") + " Commands: "
                        + Clj.<List<Object>>get(report, "entries").stream()
                                .map(entry -> Bytes.read(commands, entry))
                                .toList());
            }
        }

        private IFn reducer(Codec<C> commands, Codec<R> results) {
            return new AFn() {
                @Override
                @SuppressWarnings("unchecked")
                public Object invoke(Object state, Object entry, Object context) {
                    Step<S, R> step = apply.apply(((Held<S>) state).value(), Bytes.read(commands, entry));
                    Objects.requireNonNull(
                            step,
                            "The transition function returned null; return a Step, with the same state if nothing"
                                    + " changes.");
                    return RT.vector(new Held<>(step.state()), Commands.encoded(results, step.result()));
                }
            };
        }

        @SuppressWarnings("unchecked")
        private static <T> Object encoded(Codec<T> states, Object held) {
            return Bytes.write(states, ((Held<T>) held).value());
        }
    }

    final Object node;
    private final Commands<C, R> commands;

    private ReplicatedState(Commands<C, R> commands) {
        this.node = commands.node();
        this.commands = commands;
    }

    /**
     * Submits a command.
     *
     * @param command the command
     * @return its result, once it is committed and applied on this server
     */
    public CompletableFuture<R> submit(C command) {
        return commands.submit(command);
    }

    /**
     * Returns the local replica's state, which may be stale.
     *
     * @return the value, which must not be mutated
     * @throws QuorateException with the reason {@code UNAVAILABLE} until the server has loaded its snapshot
     */
    public S local() {
        return Held.unwrap(Clj.call(() -> STATE.invoke(node)));
    }

    /**
     * Reads the state linearizably, waiting for a quorum.
     *
     * @return the value, which must not be mutated
     */
    public S current() {
        Clj.call(() -> SYNC.invoke(node));
        return local();
    }

    /**
     * Reports the local replica's state, then each new one, whether it comes from a command, a snapshot or a migration.
     * Calls run in the background and never overlap. Changes may be coalesced, but the latest state is always
     * delivered. A listener that blocks holds up neither commands nor other listeners.
     *
     * @param listener must not mutate the state. Its exceptions go to {@link ServerOptions#onError}
     * @return a handle that removes the listener
     */
    public Watch watch(Consumer<? super S> listener) {
        Args.given(listener, "listener");
        AtomicReference<S> last = new AtomicReference<>();
        IFn stop = (IFn) Clj.call(() -> LISTEN.invoke(node, Clj.action(Held::<S>unwrap, state -> {
            // Every command makes a new wrapper, even if it leaves the state as it is.
            if (last.getAndSet(state) != state) {
                listener.accept(state);
            }
        })));
        return stop::invoke;
    }

    /**
     * Looks up the outcome of a command that timed out.
     *
     * @param failure a {@link QuorateException.Reason#COMMAND_TIMEOUT} from this state
     * @return the outcome, as far as this server knows
     */
    public Outcome outcome(QuorateException failure) {
        Args.given(failure, "failure");
        return Outcome.of(node, failure);
    }

    /**
     * Returns this server's view of itself and the cluster.
     *
     * @return the current status
     */
    public Status status() {
        return Status.of(cluster().status());
    }

    /**
     * Gives access to membership, backups, metrics and leader changes.
     *
     * @return the cluster, which needs no closing
     */
    public Cluster cluster() {
        return new Cluster(node);
    }

    /**
     * Returns the underlying Clojure node, for functions that have no Java wrapper.
     *
     * @return the first argument of the functions in {@code quorate.raft}
     */
    public Object unwrap() {
        return node;
    }

    /**
     * Stops the server. Pending calls fail. After this returns, no call of the transition function begins; one that is
     * running gets five seconds to finish.
     */
    @Override
    public void close() {
        Clj.call(() -> CLOSE.invoke(node));
    }
}
