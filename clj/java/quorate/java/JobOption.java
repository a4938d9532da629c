package quorate.java;

import java.time.Duration;

/** An option of {@link JobQueue#put}. */
public final class JobOption extends Option {
    private JobOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Delays the job's delivery.
     *
     * @param time must not be negative
     * @return the option
     */
    public static JobOption delay(Duration time) {
        Args.given(time, "time");
        return new JobOption("delay", "delay-ms", Args.millis(time));
    }

    /**
     * Sets the job's id, which makes the put idempotent while a job with that id exists.
     *
     * @param id any string
     * @return the option
     */
    public static JobOption id(String id) {
        Args.given(id, "id");
        return new JobOption("id", "id", id);
    }
}
