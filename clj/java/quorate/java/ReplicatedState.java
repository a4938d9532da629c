package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import clojure.lang.Symbol;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.atomic.AtomicReference;
import java.util.function.Consumer;
import quorate.impl.TypedWriter;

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
    private static final IFn LEAD = Clj.function("quorate.raft", "lead!");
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
     * A transition function that also gets the {@link Context} of its command.
     *
     * @param <S> the type of the state
     * @param <C> the type of the commands
     * @param <R> the type of their results
     */
    @FunctionalInterface
    public interface Transition<S, C, R> {
        /**
         * Like {@link Apply#apply}.
         *
         * @param state the current state, which must not be mutated
         * @param command the command
         * @param context the same on every server
         * @return never null
         */
        Step<S, R> apply(S state, C command, Context context);
    }

    /**
     * Answers queries. It runs on one server, beside the transition function, and may run more than once for a query.
     *
     * @param <S> the type of the state
     * @param <Q> the type of the queries
     * @param <A> the type of their answers
     */
    @FunctionalInterface
    public interface Query<S, Q, A> {
        /**
         * Computes the answer. If it throws, only this query fails.
         *
         * @param state must not be mutated
         * @param query the query
         * @param context describes {@code state}
         * @return may be null
         */
        A answer(S state, Q query, QueryContext context);
    }

    /**
     * Describes the state that a {@link Query} reads.
     *
     * @param index the position of the last command in it
     * @param machineVersion its version, which during an upgrade is the old one until the cluster switches
     */
    public record QueryContext(long index, long machineVersion) {}

    /**
     * Converts the state when the machine version rises.
     *
     * @param <S> the type of the state
     */
    @FunctionalInterface
    public interface Migration<S> {
        /**
         * Takes one step. It must be deterministic and free of side effects, since it also runs twice in each dry
         * run, on another thread.
         *
         * @param state the state at version {@code to - 1}, which must not be mutated
         * @param to the version to convert it to
         * @return never null
         */
        S migrate(S state, long to);
    }

    /** What the log records about a command. A transition function uses it in place of clocks and random numbers. */
    public static final class Context {
        private final Object context;

        private Context(Object context) {
            this.context = context;
        }

        /**
         * Returns the effective version. Until it rises, new code must behave like the old.
         *
         * @return 0 if the cluster has none yet
         */
        public long machineVersion() {
            return Clj.numberOr(context, "machine-version", 0);
        }

        /**
         * Returns the command's position.
         *
         * @return 1 for the first command
         */
        public long index() {
            return Clj.number(context, "index");
        }

        /**
         * Returns the Raft term in which the command was logged.
         *
         * @return the term
         */
        public long term() {
            return Clj.number(context, "term");
        }

        /**
         * Returns the leader's clock when it logged the command.
         *
         * @return a time that may go back after a failover
         */
        public Instant time() {
            return Instant.ofEpochMilli(Clj.number(context, "time-ms"));
        }

        /**
         * Returns a random number for this command.
         *
         * @return a seed, such as for {@link java.util.Random}
         */
        public long seed() {
            return Clj.number(context, "seed");
        }

        /**
         * Returns the id of the submission.
         *
         * @return a string that is unique in the cluster
         */
        public String id() {
            return Clj.text(context, "id");
        }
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

    /** Converts a {@link Held} state to and from its form in a snapshot. Calling it returns the plain form. */
    private static final class Snapshots<S> extends AFn implements TypedWriter {
        private final Codec<S> states;

        Snapshots(Codec<S> states) {
            this.states = states;
        }

        private Codec<S> under(StateRules rules) {
            return states instanceof EdnCodec<S> edn && edn.forState() != null
                    ? edn.forState().apply(rules)
                    : states;
        }

        Object plain(Object held) {
            return Bytes.write(under(null), Held.<S>unwrap(held));
        }

        @Override
        public Object invoke(Object held) {
            return RT.vector(TAG, plain(held));
        }

        @Override
        public Object writeTyped(Object held) {
            StateRules rules = new StateRules();
            Object form = Bytes.write(under(rules), Held.<S>unwrap(held));
            if (rules.mayLoseComparators()) {
                // A record's constructor may put them back.
                StateRules restored = new StateRules();
                Bytes.write(under(restored), read(form).value());
                rules.checkComparators(restored);
            }
            return RT.vector(TAG, form);
        }

        Held<S> read(Object form) {
            return new Held<>(Bytes.read(under(new StateRules()), form));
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
        private final Transition<S, C, R> transition;
        private StateCodec<C, S> codec;
        private Codec<R> results;

        Builder(String name, S initial, Transition<S, C, R> transition) {
            super(name);
            this.initial = initial;
            this.transition = transition;
        }

        @Override
        Builder<S, C, R> self() {
            return this;
        }

        /**
         * Sets the codecs for commands and states. Required. The transition function must not depend on anything that
         * a codec loses; {@link #check} tests for that.
         *
         * <p>With {@link Codec#record}, a command's {@code Map} or {@code Set} loses its order. The state's keeps it.
         * A snapshot is refused if it would lose a custom comparator, and is not loaded if it has a value for a
         * component that the record lacks.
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

        /**
         * Sets the function that answers {@link ReplicatedState#query} and {@link StateClient#query}. For several
         * kinds of query, use a sealed interface.
         *
         * @param codec encodes the queries and their answers
         * @param function the function
         * @param <Q> the type of the queries
         * @param <A> the type of their answers
         * @return this object
         */
        public <Q, A> Builder<S, C, R> query(QueryCodec<Q, A> codec, Query<S, Q, A> function) {
            Args.given(codec, "codec");
            Args.given(function, "function");
            return set("query", Queries.function(codec, Held::<S>unwrap, function));
        }

        /**
         * Sets the version of this server's code. To upgrade, raise it and restart the servers one by one. Once every
         * member has the new code, and a dry run of its {@link #migrate migration} has succeeded, the cluster switches
         * at one position of its log; see {@link Context#machineVersion}. Until then any server can be rolled back.
         * Afterwards a server with older code goes out of service instead of applying commands.
         *
         * @param version 1, the default, to 2147483647
         * @return this object
         */
        public Builder<S, C, R> machineVersion(long version) {
            return set("machine-version", version);
        }

        /**
         * Sets the function that converts the state when the {@link #machineVersion} rises. A new cluster starts from
         * the initial state without it. If it throws in the dry run, the version stays; if it throws afterwards, the
         * server goes out of service until it is restarted with corrected code.
         *
         * @param migration called once for each step
         * @return this object
         */
        public Builder<S, C, R> migrate(Migration<S> migration) {
            Args.given(migration, "migration");
            return set("migrate", new AFn() {
                @Override
                public Object invoke(Object state, Object to) {
                    return new Held<>(Objects.requireNonNull(
                            migration.migrate(Held.unwrap(state), (Long) to),
                            "The migration returned null; return the same state if nothing changes."));
                }
            });
        }

        @Override
        IPersistentMap config() {
            if (codec == null) {
                throw new IllegalStateException(
                        "No codecs are set. Call codecs(..) with one for commands and one for states.");
            }
            // The server must not see what is done to this builder later.
            Codec<S> states = codec.states();
            Snapshots<S> snapshots = new Snapshots<>(states);
            return Clj.with(
                    settings(),
                    "initial-state",
                    new Held<>(initial),
                    "reducer",
                    reducer(codec.commands(), results),
                    "quorate/state-data",
                    Clj.fn(held -> RecordMapper.made(states) ? snapshots.plain(held) : null),
                    "readers",
                    Map.of(TAG, Clj.fn(snapshots::read)),
                    "writers",
                    Map.of(Held.class, snapshots));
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
         *     decoding. The message shows the shortest failing sequence, and the cause is what your code threw
         */
        public void check(List<C> examples) {
            check(examples, Clj.map("initial-state", new Held<>(initial)));
        }

        /**
         * Like {@link #check}, across an upgrade to the {@link #machineVersion}. The migration runs at varying points
         * among the commands.
         *
         * @param fromVersion the version before the upgrade
         * @param oldState a state of that version
         * @param examples varied sample commands, in any order
         * @throws IllegalStateException as for {@link #check}, and if the migration throws
         */
        public void checkUpgrade(long fromVersion, S oldState, List<C> examples) {
            Args.given(oldState, "oldState");
            check(
                    examples,
                    Clj.map(
                            "initial-state", new Held<>(oldState),
                            "from-version", fromVersion,
                            "migrate", Clj.get(settings(), "migrate")));
        }

        private void check(List<C> examples, IPersistentMap options) {
            Args.given(examples, "examples");
            IPersistentMap config = config();
            Codec<C> commands = codec.commands();
            IFn check = Clj.function("quorate.test", "check-reducer");
            Object report = Clj.call(() -> check.invoke(
                    config.valAt(Clj.key("reducer")),
                    Clj.with(
                            options,
                            "entries",
                                    examples.stream()
                                            .map(command -> Bytes.write(commands, command))
                                            .toList(),
                            "machine-version", config.valAt(Clj.key("machine-version")),
                            "readers", config.valAt(Clj.key("readers")),
                            "writers", config.valAt(Clj.key("writers")))));
            if (!Clj.truth(report, "ok?")) {
                throw CheckFailure.of(report, commands);
            }
        }

        private IFn reducer(Codec<C> commands, Codec<R> results) {
            return new AFn() {
                @Override
                public Object invoke(Object state, Object entry, Object context) {
                    Step<S, R> step =
                            transition.apply(Held.unwrap(state), Bytes.read(commands, entry), new Context(context));
                    Objects.requireNonNull(
                            step,
                            "The transition function returned null; return a Step, with the same state if nothing"
                                    + " changes.");
                    return RT.vector(new Held<>(step.state()), Commands.encoded(results, step.result()));
                }
            };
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
     * @throws QuorateException with the reason {@code UNAVAILABLE} until the server has the cluster's state and has
     *     replayed its log, and while its state is known to be wrong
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
     * Runs a query linearizably on this server, without a log entry.
     *
     * @param codec the one that was passed to {@link ReplicatedState.Builder#query}
     * @param query the query
     * @param <Q> the type of the queries
     * @param <A> the type of their answers
     * @return the answer. It fails with {@code STATE_MACHINE} if the function threw, and with {@code UNAVAILABLE}
     *     without a quorum or an answer in time
     */
    public <Q, A> CompletableFuture<A> query(QueryCodec<Q, A> codec, Q query) {
        return query(codec, query, Consistency.LINEARIZABLE);
    }

    /**
     * Like {@link #query(QueryCodec, Object)}, with a choice of consistency.
     *
     * @param codec the one that was passed to {@link ReplicatedState.Builder#query}
     * @param query the query
     * @param consistency {@code LOCAL} reads this server's state, which may be stale
     * @param <Q> the type of the queries
     * @param <A> the type of their answers
     * @return the answer
     */
    public <Q, A> CompletableFuture<A> query(QueryCodec<Q, A> codec, Q query, Consistency consistency) {
        return Queries.ask(node, codec, query, consistency);
    }

    /**
     * Runs an action whenever this server leads and has applied all that earlier leaders committed. Call it on every
     * server, for timers and side effects. A deposed leader takes a moment to notice, so two servers may briefly run
     * it: make its effects idempotent.
     *
     * @param action gets the Raft term. It runs on its own thread, which is interrupted when this server no longer
     *     leads. If it returns or throws before that, it runs again after a second. Its exceptions go to
     *     {@link ServerOptions#onError}
     * @return a handle whose {@code close} interrupts the action and waits for it
     */
    public Registration lead(Action<Long> action) {
        Args.given(action, "action");
        Object campaign = Clj.call(() -> LEAD.invoke(node, Clj.action(grant -> Clj.number(grant, "term"), action)));
        return () -> Clj.close(campaign);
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
     * Returns the effective machine version, as this server has applied it. Never waits.
     *
     * @return 0 if there is none
     */
    public long machineVersion() {
        return MachineVersions.effective(node);
    }

    /**
     * Waits for an upgrade to take effect. Call it before you submit commands that earlier versions do not know.
     *
     * @param version at most this server's {@link Builder#machineVersion}
     * @param timeout how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}, whose message
     *     says who is not ready and why
     * @return the effective version, which is at least {@code version}
     */
    public long awaitMachineVersion(long version, Duration timeout) {
        return MachineVersions.await(node, version, timeout);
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
