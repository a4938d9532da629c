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
import quorate.impl.Preloader;

/**
 * A state that all servers of a cluster change in the same way: each applies the same commands in the same order.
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
     * What a command makes of a state.
     *
     * @param state the next state
     * @param result for the caller; may be null
     * @param <S> the type of the state
     * @param <R> the type of the result
     */
    public record Step<S, R>(S state, R result) {
        /**
         * A step.
         *
         * @param state not null, which no snapshot could hold
         * @param result may be null
         */
        public Step {
            Args.given(state, "state");
        }
    }

    /**
     * Makes the next state.
     *
     * @param <S> the type of the state
     * @param <C> the type of the commands
     * @param <R> the type of their results
     */
    @FunctionalInterface
    public interface Apply<S, C, R> {
        /**
         * The next state, and the result for the caller. When it throws, the state stays, and the caller gets the exception.
         *
         * @param state the present state, which must not be changed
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
     * The settings of a replicated state.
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
         * How commands and states become bytes. Needed.
         *
         * @param codec for both
         * @return this
         */
        public Builder<S, C, R> codec(StateCodec<C, S> codec) {
            Args.given(codec, "codec");
            this.codec = codec;
            return this;
        }

        /**
         * {@link #codec}, by its parts.
         *
         * @param commands for commands, which go to disk and to the other servers
         * @param states for states, which are written to snapshots
         * @return this
         */
        public Builder<S, C, R> codecs(Codec<C> commands, Codec<S> states) {
            return codec(new StateCodec<>(commands, states));
        }

        @Override
        IPersistentMap config() {
            if (codec == null) {
                throw new IllegalStateException("Say by codecs(..) how commands and states become bytes.");
            }
            // The server must not see what is done to this builder later.
            Codec<S> states = codec.states();
            return Clj.with(settings(),
                    "initial-state", new Held<>(initial, states),
                    "reducer", reducer(codec.commands(), states),
                    "readers", Map.of(TAG, Clj.fn(bytes -> new Held<>(Bytes.read(states, bytes), states))),
                    "writers", Map.of(Held.class, Clj.fn(held -> RT.vector(TAG, encoded((Held<?>) held)))));
        }

        @Override
        ReplicatedState<S, C, R> started(Object node) {
            return new ReplicatedState<>(node, codec.commands());
        }

        @Override
        public ReplicatedState<S, C, R> open() {
            Preloader.nativeLibrary();
            return started(Clj.call(() -> START.invoke(config())));
        }

        /**
         * Checks, for tests, that all servers would make the same states and results of some commands. Needs no server.
         *
         * @param examples commands in any order; the more kinds, the more it finds
         * @throws IllegalStateException if the function uses a clock, random numbers or something outside, or if states do not come back from their bytes. The message
         *     says which, and shows the shortest sequence of commands that does so
         */
        public void check(List<C> examples) {
            Args.given(examples, "examples");
            IPersistentMap config = config();
            Codec<C> commands = codec.commands();
            // Not a constant: only tests need that namespace.
            IFn check = Clj.function("quorate.test", "check-reducer");
            Object report = Clj.call(() -> check.invoke(config.valAt(Clj.key("reducer")), Clj.map(
                    "entries", examples.stream().map(command -> Bytes.write(commands, command)).toList(),
                    "initial-state", config.valAt(Clj.key("initial-state")),
                    "readers", config.valAt(Clj.key("readers")),
                    "writers", config.valAt(Clj.key("writers")))));
            if (!Clj.truth(report, "ok?")) {
                throw new IllegalStateException(Clj.text(report, "message") + " Commands: "
                        + Clj.<List<Object>>get(report, "entries").stream().map(bytes -> commands.decode((byte[]) bytes)).toList());
            }
        }

        private IFn reducer(Codec<C> commands, Codec<S> states) {
            return new AFn() {
                @Override
                @SuppressWarnings("unchecked")
                public Object invoke(Object state, Object entry, Object context) {
                    Step<S, R> step = apply.apply(((Held<S>) state).value(), Bytes.read(commands, entry));
                    Objects.requireNonNull(step, "The function of the state returned null; return a Step, with the same state if nothing changes.");
                    return RT.vector(new Held<>(step.state(), states), step.result());
                }
            };
        }

        private static <T> byte[] encoded(Held<T> held) {
            return Bytes.write(held.codec(), held.value());
        }
    }

    /** Completes a future with the outcome of a command, without the further futures that {@code quorate.raft/submit} would need. */
    private static final class Result<R> extends AFn {
        @SuppressWarnings("unchecked")
        private final CompletableFuture<R> future = (CompletableFuture<R>) new Answer();

        @Override
        @SuppressWarnings("unchecked")
        public Object invoke(Object outcome) {
            if (outcome instanceof ExceptionInfo failure && QuorateException.of(failure).code().startsWith(":raft/")) {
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
     * Has all servers apply a command.
     *
     * @param command the command
     * @return its result, once a majority has the command on disk and this server has applied it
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
     * The state on this server, which may lag behind the others.
     *
     * @return do not change it
     */
    @SuppressWarnings("unchecked")
    public S local() {
        return ((Held<S>) Clj.call(() -> STATE.invoke(node))).value();
    }

    /**
     * The state with every command that was done before this call, by any server. Waits for a majority.
     *
     * @return do not change it
     */
    public S current() {
        Clj.call(() -> SYNC.invoke(node));
        return local();
    }

    /**
     * What became of a command that timed out.
     *
     * @param failure with the reason {@link QuorateException.Reason#COMMAND_TIMEOUT}, from this state
     * @return the outcome, as far as this server knows
     */
    public Outcome outcome(QuorateException failure) {
        Args.given(failure, "failure");
        return Outcome.of(node, failure);
    }

    /**
     * What this server knows of itself and its cluster.
     *
     * @return the status of this moment
     */
    public Status status() {
        return Status.of(Clj.call(() -> STATUS.invoke(node)));
    }

    /** Closes the state and its server. Calls that wait fail. */
    @Override
    public void close() {
        Clj.call(() -> CLOSE.invoke(node));
    }
}
