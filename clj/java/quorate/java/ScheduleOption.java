package quorate.java;

/** An option of {@link JobQueue#schedule(String, Object, Recurrence, ScheduleOption...)}. */
public final class ScheduleOption extends Option {
    private ScheduleOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Skips a tick while an earlier job of the schedule is waiting, running or due for a retry. A skipped tick is not
     * made up.
     *
     * @return the option
     */
    public static ScheduleOption skipIfUnfinished() {
        return new ScheduleOption("skipIfUnfinished", "skip-if-unfinished?", true);
    }
}
