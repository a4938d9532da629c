package quorate.java;

import clojure.lang.AFn;
import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import clojure.lang.Symbol;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import quorate.impl.Answer;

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
    private static final IFn NEW_ENTRY = Clj.function("quorate.raft", "new-entry");
    private static final IFn SYNC = Clj.function("quorate.raft", "sync");
    private static final IFn STATE = Clj.function("quorate.raft", "state");
    private static final IFn STATUS = Clj.function("quorate.raft", "status");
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
     * @param codec writes it
     */
    private record Held<S>(S value, Codec<S> codec) {}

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
         * Sets the codecs for commands and states. Required.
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
                    new Held<>(initial, states),
                    "reducer",
                    reducer(codec.commands(), states),
                    "readers",
                    Map.of(TAG, Clj.fn(bytes -> new Held<>(Bytes.read(states, bytes), states))),
                    "writers",
                    Map.of(Held.class, Clj.fn(held -> RT.vector(TAG, encoded((Held<?>) held)))));
        }

        @Override
        ReplicatedState<S, C, R> started(Object node) {
            return new ReplicatedState<>(node, codec.commands());
        }

        @Override
        public ReplicatedState<S, C, R> open() {
            return started(Clj.call(() -> START.invoke(config())));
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
                                .map(bytes -> commands.decode((byte[]) bytes))
                                .toList());
            }
        }

        private IFn reducer(Codec<C> commands, Codec<S> states) {
            return new AFn() {
                @Override
                @SuppressWarnings("unchecked")
                public Object invoke(Object state, Object entry, Object context) {
                    Step<S, R> step = apply.apply(((Held<S>) state).value(), Bytes.read(commands, entry));
                    Objects.requireNonNull(
                            step,
                            "The transition function returned null; return a Step, with the same state if nothing"
                                    + " changes.");
                    return RT.vector(new Held<>(step.state(), states), step.result());
                }
            };
        }

        private static <T> byte[] encoded(Held<T> held) {
            return Bytes.write(held.codec(), held.value());
        }
    }

    /**
     * Completes a future with the outcome of a command, without the further futures that {@code quorate.raft/submit}
     * would need.
     */
    private static final class Result<R> extends AFn {
        @SuppressWarnings("unchecked")
        private final CompletableFuture<R> future = (CompletableFuture<R>) new Answer();

        @Override
        @SuppressWarnings("unchecked")
        public Object invoke(Object outcome) {
            if (outcome instanceof ExceptionInfo failure
                    && QuorateException.of(failure).code().startsWith(":raft/")) {
                return future.completeExceptionally(QuorateException.of(failure));
            }
            return future.complete((R) outcome);
        }
    }

    final Object node;
    private final Codec<C> commands;

    private ReplicatedState(Object node, Codec<C> commands) {
        this.node = node;
        this.commands = commands;
    }

    /**
     * Submits a command.
     *
     * @param command the command
     * @return its result, once it is committed and applied on this server
     */
    @SuppressWarnings("unchecked")
    public CompletableFuture<R> submit(C command) {
        Args.given(command, "command");
        Transactions.outside("submit");
        byte[] entry = Bytes.write(commands, command);
        Result<R> result = new Result<>();
        return (CompletableFuture<R>) Clj.asked(() -> {
            NEW_ENTRY.invoke(node, entry, result);
            return result.future;
        });
    }

    /**
     * Returns the local replica's state, which may be stale.
     *
     * @return the value, which must not be mutated
     */
    @SuppressWarnings("unchecked")
    public S local() {
        return ((Held<S>) Clj.call(() -> STATE.invoke(node))).value();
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
        return Status.of(Clj.call(() -> STATUS.invoke(node)));
    }

    /** Stops the server. Pending calls fail. */
    @Override
    public void close() {
        Clj.call(() -> CLOSE.invoke(node));
    }
}
