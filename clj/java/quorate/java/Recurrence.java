package quorate.java;

import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;

/** When a recurring job is enqueued. See {@link JobQueue#schedule}. */
public sealed interface Recurrence {
    /**
     * Ticks at a fixed rate.
     *
     * @param period the time between ticks
     * @param start the first tick
     */
    record FixedRate(Duration period, Instant start) implements Recurrence {
        /**
         * Validates the arguments.
         *
         * @param period at least one second
         * @param start may be in the past
         */
        public FixedRate {
            Args.given(period, "period");
            Args.given(start, "start");
            if (period.getSeconds() < 1) {
                throw QuorateException.invalid("The period must be one second or more, not " + period + ".");
            }
        }
    }

    /**
     * Ticks by the calendar.
     *
     * @param expression the cron expression
     * @param zone its time zone
     */
    record Cron(String expression, ZoneId zone) implements Recurrence {
        /**
         * Rejects null arguments.
         *
         * @param expression parsed by {@link JobQueue#schedule}
         * @param zone its time zone
         */
        public Cron {
            Args.given(expression, "expression");
            Args.given(zone, "zone");
        }
    }

    /**
     * Ticks at a fixed rate, aligned to the epoch so that all processes agree.
     *
     * @param period at least one second
     * @return the recurrence
     */
    static Recurrence every(Duration period) {
        return new FixedRate(period, Instant.EPOCH);
    }

    /**
     * Ticks at a fixed rate from a given time.
     *
     * @param period at least one second
     * @param start the first tick
     * @return the recurrence
     */
    static Recurrence every(Duration period, Instant start) {
        return new FixedRate(period, start);
    }

    /**
     * Ticks by the calendar.
     *
     * @param expression five fields as in Unix cron, such as {@code 0 3 * * *}; six with the second first as in Spring,
     *     such as {@code 0 0 18 LW * ?}; or a macro such as {@code @daily}. Unlike in Quartz, weekday 1 is Monday
     * @param zone its time zone
     * @return the recurrence
     */
    static Recurrence cron(String expression, ZoneId zone) {
        return new Cron(expression, zone);
    }
}
