package quorate.java;

import java.time.Duration;

/** How to put a job into its queue. */
public final class JobOption extends Option {
    private JobOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Nobody gets the job before this time has passed.
     *
     * @param time zero or more
     * @return the option
     */
    public static JobOption delay(Duration time) {
        Args.given(time, "time");
        return new JobOption("delay", "delay-ms", Args.millis(time));
    }

    /**
     * Gives the job an id. While there is a job with the same id, nothing is put.
     *
     * @param id any text
     * @return the option
     */
    public static JobOption id(String id) {
        Args.given(id, "id");
        return new JobOption("id", "id", id);
    }
}
