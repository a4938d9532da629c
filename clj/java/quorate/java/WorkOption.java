package quorate.java;

import java.time.Duration;
import java.util.concurrent.ThreadFactory;

/** An option of {@link JobQueue#work(int, Action, WorkOption...)} and {@link WorkerPool#start}. */
public final class WorkOption extends Option {
    private WorkOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Limits the time for each job. A worker that exceeds it is interrupted, and the attempt fails.
     *
     * @param time must be positive; unlimited by default
     * @return the option
     */
    public static WorkOption timeout(Duration time) {
        Args.given(time, "time");
        return new WorkOption("timeout", "within-ms", Args.positiveMillis(time));
    }

    /**
     * Sets how long closing waits for running jobs. They are then interrupted and requeued without counting the
     * attempt.
     *
     * @param time must not be negative; defaults to ten seconds, or two when the store closes without
     *     {@link #keepAlive}
     * @return the option
     */
    public static WorkOption gracePeriod(Duration time) {
        Args.given(time, "time");
        return new WorkOption("gracePeriod", "grace-ms", Args.millis(time));
    }

    /**
     * Decides whether a worker that loses its job, or may have lost it in an outage, is interrupted. If not, it runs
     * on, possibly while another worker has the same job. Closing still interrupts it after the grace period.
     *
     * @param interrupt defaults to true
     * @return the option
     */
    public static WorkOption interruptOnLoss(boolean interrupt) {
        return new WorkOption("interruptOnLoss", "interrupt?", interrupt);
    }

    /**
     * Sets how long a job that this process cannot decode is left to other processes, such as a newer version during a
     * rolling deploy. This applies if the worker throws after {@link Job#value} has failed, and uses no attempt.
     * Afterwards, the job fails like any other.
     *
     * @param time counted from the first failure in any process; zero turns skipping off. The default is one hour while
     *     the queue has other workers, and zero otherwise
     * @return the option
     */
    public static WorkOption skipUndecodableFor(Duration time) {
        Args.given(time, "time");
        return new WorkOption("skipUndecodableFor", "undecodable-ms", Args.millis(time));
    }

    /**
     * Creates the workers' threads with a factory, such as {@code Thread.ofVirtual().factory()}. Each thread runs many
     * jobs, one after the other. If the factory throws or returns null, starting fails and no worker keeps running.
     *
     * @param factory called once for each worker; by default, workers are daemon platform threads
     * @return the option
     */
    public static WorkOption threadFactory(ThreadFactory factory) {
        Args.given(factory, "factory");
        return new WorkOption("threadFactory", "thread-factory", factory);
    }

    /**
     * Keeps the JVM running until the workers or their store are closed; otherwise workers are daemon threads. When the
     * JVM shuts down, for example on SIGTERM, they stop taking jobs, and running ones get the {@link #gracePeriod}.
     *
     * @return the option
     */
    public static WorkOption keepAlive() {
        return new WorkOption("keepAlive", "keep-alive?", true);
    }

    /**
     * For a framework that waits for the workers itself: closing them returns at once, and closing the store then does
     * not wait for them. Running jobs are still interrupted after the {@link #gracePeriod}.
     *
     * @return the option
     */
    public static WorkOption detachOnClose() {
        return new WorkOption("detachOnClose", "detach-on-close?", true);
    }

    /**
     * Like {@link #detachOnClose}, and tells the framework when it may continue. A worker that closes its own pool, or
     * that has called {@code System.exit}, is not waited for.
     *
     * @param action called on a background thread after each {@code close}: once the workers have ended, or two seconds
     *     after the {@link #gracePeriod}
     * @return the option
     */
    public static WorkOption onDrained(Runnable action) {
        Args.given(action, "action");
        return new WorkOption("onDrained", "on-drained", action);
    }
}
