package quorate.java;

import java.time.Duration;
import java.util.concurrent.CompletableFuture;

/**
 * A client of a {@link ReplicatedState} or a Clojure reducer. It has no copy of the state, and reads it with
 * {@link #query}. Thread-safe. See {@link ClientOptions#openState}.
 *
 * @param <C> the type of the commands
 * @param <R> the type of their results
 */
public final class StateClient<C, R> implements AutoCloseable {
    private final Commands<C, R> commands;

    StateClient(Commands<C, R> commands) {
        this.commands = commands;
    }

    /**
     * Submits a command. A failover never applies it twice.
     *
     * @param command the command
     * @return its result, once it is committed and applied
     */
    public CompletableFuture<R> submit(C command) {
        return commands.submit(command);
    }

    /**
     * Runs a query linearizably on the server that this client is connected to, without a log entry.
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
     * @param consistency {@code LOCAL} reads that server's state, which may be stale
     * @param <Q> the type of the queries
     * @param <A> the type of their answers
     * @return the answer
     */
    public <Q, A> CompletableFuture<A> query(QueryCodec<Q, A> codec, Q query, Consistency consistency) {
        return Queries.ask(commands.node(), codec, query, consistency);
    }

    /**
     * Asks the cluster for its effective machine version, waiting for a quorum.
     *
     * @return 0 if there is none
     */
    public long machineVersion() {
        return MachineVersions.effective(commands.node());
    }

    /**
     * Waits for an upgrade to take effect. Call it before you submit commands that earlier versions do not know.
     *
     * @param version the version that those commands need
     * @param timeout how long to wait before failing with {@link QuorateException.Reason#UNAVAILABLE}
     * @return the effective version, which is at least {@code version}
     */
    public long awaitMachineVersion(long version, Duration timeout) {
        return MachineVersions.await(commands.node(), version, timeout);
    }

    /**
     * Looks up the outcome of a command that timed out.
     *
     * @param failure a {@link QuorateException.Reason#COMMAND_TIMEOUT} from this client
     * @return the outcome, as far as this client knows
     */
    public Outcome outcome(QuorateException failure) {
        Args.given(failure, "failure");
        return Outcome.of(commands.node(), failure);
    }

    /**
     * Returns this client's view of itself and the cluster.
     *
     * @return the current status
     */
    public Status status() {
        return Status.of(cluster().status());
    }

    /**
     * Gives access to the member list, metrics and leader changes.
     *
     * @return the cluster, which needs no closing
     */
    public Cluster cluster() {
        return new Cluster(commands.node());
    }

    /** Disconnects. Pending calls fail. */
    @Override
    public void close() {
        Clj.close(commands.node());
    }
}
