package quorate.java;

import java.time.Duration;

/** An option of {@link JobQueue#work(int, Action, WorkOption...)}. */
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
     * @param time must not be negative; defaults to ten seconds, or two when the store closes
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
}
