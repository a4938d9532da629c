package quorate.java;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalLong;

/**
 * The stored options that pace a queue's deliveries. See {@link JobQueue#controls}.
 *
 * @param paused see {@link JobQueue#pause}
 * @param concurrency the most jobs that are held at once; empty if unlimited
 * @param maxBackoff the longest retry backoff; empty for the default of one hour
 * @param jitter the fraction by which a backoff may be shortened
 */
public record QueueControls(boolean paused, OptionalLong concurrency, Optional<Duration> maxBackoff, double jitter) {
    static QueueControls of(Object options) {
        Number jitter = Clj.get(options, "retry-jitter");
        return new QueueControls(
                Clj.flag(options, "paused?"),
                Clj.optionalNumber(options, "concurrency"),
                Clj.duration(options, "retry-max-ms"),
                jitter.doubleValue());
    }
}
