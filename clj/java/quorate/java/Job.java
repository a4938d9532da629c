package quorate.java;

import clojure.lang.IDeref;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;

/**
 * A job that this program has, until it is done or dead, or goes back. Closed before, it goes back to its old place in the queue, and so it does when the program dies.
 *
 * <p>The methods that end it fail with {@link QuorateException.Reason#LOST} if the job is no longer this program's. In {@link KvStore#atomically} they take effect together with
 * everything else, or not at all.
 *
 * @param <T> the type of its value
 */
public final class Job<T> implements AutoCloseable {
    private static final IFn DONE = Clj.function("quorate.queues", "done!");
    private static final IFn RETRY = Clj.function("quorate.queues", "retry!");
    private static final IFn DEAD = Clj.function("quorate.queues", "dead!");

    private final Object inner;
    private final Function<Object, T> read;

    Job(Object inner, Function<Object, T> read) {
        this.inner = inner;
        this.read = read;
    }

    /**
     * What was put into the queue.
     *
     * @return the value
     */
    public T value() {
        return read.apply(Clj.call(((IDeref) inner)::deref));
    }

    /**
     * The job's id, as {@link JobQueue#put} returned it.
     *
     * @return never null
     */
    public String id() {
        return Clj.text(inner, "id");
    }

    /**
     * Which attempt this is.
     *
     * @return 1 for the first
     */
    public int attempt() {
        return (int) Clj.number(inner, "attempt");
    }

    /**
     * Removes the job, which is done.
     *
     * @return done when a majority has that on disk
     */
    public CompletableFuture<Void> done() {
        return Clj.then(() -> DONE.invoke(inner), ended -> null);
    }

    /**
     * Gives the job back for another attempt, after the queue's pause. After its last attempt it is dead.
     *
     * @return done when a majority has that on disk
     */
    public CompletableFuture<Void> retry() {
        return Clj.then(() -> RETRY.invoke(inner), ended -> null);
    }

    /**
     * Gives the job back for another attempt. After its last attempt it is dead.
     *
     * @param pause before it
     * @return done when a majority has that on disk
     */
    public CompletableFuture<Void> retry(Duration pause) {
        Args.given(pause, "pause");
        return Clj.then(() -> RETRY.invoke(inner, Clj.map("delay-ms", Args.millis(pause))), ended -> null);
    }

    /**
     * Moves the job to the {@link JobQueue#deadLetters dead letters}.
     *
     * @param reason any text
     * @return done when a majority has that on disk
     */
    public CompletableFuture<Void> dead(String reason) {
        Args.given(reason, "reason");
        return Clj.then(() -> DEAD.invoke(inner, reason), ended -> null);
    }

    /** Gives the job back, unless it has ended. */
    @Override
    public void close() {
        Clj.close(inner);
    }
}
