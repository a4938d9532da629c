package quorate.java;

import java.time.Duration;

/**
 * An option of a shared log. All but {@link #timeout} are stored with the log and apply to every process. The limits
 * form one setting, as do the retention options: passing one replaces the others.
 */
public final class LogOption extends Option {
    private LogOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Sets retention by age, regardless of readers. By default an entry is kept until all readers have consumed it.
     *
     * @param age must be positive
     * @return the option
     */
    public static LogOption keep(Duration age) {
        Args.given(age, "age");
        return new LogOption("keep", "keep/ms", Args.positiveMillis(age));
    }

    /**
     * Sets retention by number of entries, regardless of readers.
     *
     * @param entries must be positive
     * @return the option
     */
    public static LogOption keep(long entries) {
        return new LogOption("keep", "keep/count", Args.atLeast(1, entries, "keep"));
    }

    /**
     * Sets retention by total size, regardless of readers.
     *
     * @param bytes must be positive
     * @return the option
     */
    public static LogOption keepBytes(long bytes) {
        return new LogOption("keepBytes", "keep/bytes", Args.atLeast(1, bytes, "keepBytes"));
    }

    /**
     * Limits the slowest reader's lag. At the limit, {@link SharedLog#append} waits and eventually fails with
     * {@link QuorateException.Reason#FULL}.
     *
     * @param entries must be positive
     * @return the option
     */
    public static LogOption limit(long entries) {
        return new LogOption("limit", "limit/count", Args.atLeast(1, entries, "limit"));
    }

    /**
     * Like {@link #limit}, in bytes.
     *
     * @param bytes must be positive
     * @return the option
     */
    public static LogOption limitBytes(long bytes) {
        return new LogOption("limitBytes", "limit/bytes", Args.atLeast(1, bytes, "limitBytes"));
    }

    /**
     * Sets the timeout for commands.
     *
     * @param time must be positive; defaults to {@code default-command-timeout}
     * @return the option
     */
    public static LogOption timeout(Duration time) {
        Args.given(time, "time");
        return new LogOption("timeout", "timeout-ms", Args.requestMillis(time));
    }

    /**
     * Removes the limits. Only for {@link SharedLog#configure}.
     *
     * @return the option
     */
    public static LogOption unlimited() {
        return new LogOption("unlimited", "limit", null);
    }

    /**
     * Restores the default retention. Only for {@link SharedLog#configure}.
     *
     * @return the option
     */
    public static LogOption keepUntilSeen() {
        return new LogOption("keepUntilSeen", "keep", null);
    }

    /**
     * Decides what happens to the stored options that this call omits. Without this option they stay, and opening
     * warns once of stored retention or limits that this process does not name. It is not stored itself.
     *
     * @param replace true to reset them, false to keep them silently
     * @return the option
     */
    public static LogOption replaceOptions(boolean replace) {
        return new LogOption("replaceOptions", "replace-options?", replace);
    }
}
