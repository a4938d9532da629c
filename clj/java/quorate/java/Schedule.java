package quorate.java;

import clojure.lang.IPersistentMap;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;

/**
 * A snapshot of a recurring job. See {@link JobQueue#schedules}.
 *
 * @param <T> the type of its value
 */
public final class Schedule<T> {
    private final Object inner;
    private final KeySpace keys;
    private final Function<Object, T> read;

    Schedule(Object inner, KeySpace keys, Function<Object, T> read) {
        this.inner = inner;
        this.keys = keys;
        this.read = read;
    }

    /**
     * Returns the schedule's id.
     *
     * @return as passed to {@link JobQueue#schedule}
     */
    public String id() {
        return keys.text(Clj.get(inner, "id"));
    }

    /**
     * Decodes the payload. If the codec throws, the other methods still work.
     *
     * @return the value
     */
    public T value() {
        return read.apply(Clj.payload(inner, "value"));
    }

    /**
     * Returns when the job recurs.
     *
     * @return a fixed rate or a cron expression
     */
    public Recurrence recurrence() {
        return Clj.get(inner, "cron") == null
                ? new Recurrence.FixedRate(
                        Duration.ofMillis(Clj.number(inner, "every-ms")),
                        Objects.requireNonNullElse(Clj.get(inner, "start-at"), Instant.EPOCH))
                : new Recurrence.Cron(Clj.text(inner, "cron"), ZoneId.of(Clj.text(inner, "zone")));
    }

    /**
     * Tests whether the schedule has {@link ScheduleOption#skipIfUnfinished}.
     *
     * @return true if it skips ticks while an earlier job is unfinished
     */
    public boolean skipsIfUnfinished() {
        return Clj.flag(inner, "skip-if-unfinished?");
    }

    /**
     * Returns the next tick.
     *
     * @return when the next job is enqueued
     */
    public Instant next() {
        return Clj.get(inner, "next");
    }

    /**
     * Returns the latest tick, even if it was skipped.
     *
     * @return empty before the first
     */
    public Optional<Instant> last() {
        return Optional.ofNullable(Clj.get(inner, "last"));
    }

    @Override
    public String toString() {
        return "Schedule[id=" + id() + ", recurrence=" + recurrence() + ", next=" + next() + "]";
    }

    static IPersistentMap options(Recurrence recurrence, ScheduleOption[] options) {
        IPersistentMap given = Objects.requireNonNullElseGet(Option.map(options), Clj::map);
        if (recurrence instanceof Recurrence.Cron cron) {
            return Clj.with(given, "cron", cron.expression(), "zone", cron.zone());
        }
        Recurrence.FixedRate rate = (Recurrence.FixedRate) recurrence;
        return Clj.with(given, "every-ms", Args.positiveMillis(rate.period()), "start-at", rate.start());
    }
}
