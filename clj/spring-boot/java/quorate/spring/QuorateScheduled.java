package quorate.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Marks a bean's method that runs on one instance per tick, however many instances there are. The cluster keeps the
 * schedule and enqueues a job for each tick, unless the previous one is still waiting or running.
 *
 * <p>The method returns {@code void}. It may take a {@code Job<?>}, for {@link quorate.java.Job#tick} or to acknowledge
 * the run in a transaction. It is called through the bean's proxy.
 *
 * <p>Set either {@link #cron} or {@link #every}. All attributes accept <code>${placeholders}</code>.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface QuorateScheduled {
    /** As {@link #cron} or {@link #every}, makes this instance neither store nor run the schedule. */
    String DISABLED = "-";

    /**
     * Identifies the schedule across the cluster. It belongs to the application that stored it first, and another one
     * with the same name fails to start until it sets {@code quorate.jobs.schedule-prefix}, which is put before it.
     *
     * @return the name of the schedule and of its queue
     */
    String name();

    /** {@return a cron expression of six fields as in Spring, or of five as in Unix} */
    String cron() default "";

    /** {@return the time zone of {@link #cron}; UTC by default, so that all instances agree} */
    String zone() default "";

    /** {@return a period of at least a second, such as {@code 30s} or {@code PT1H}; ticks are aligned to the epoch} */
    String every() default "";

    /** {@return the time after which a run is interrupted and fails; unlimited by default} */
    String timeout() default "";

    /** {@return how often a tick is tried before it is dead-lettered, if the method throws or its instance dies} */
    String attempts() default "1";

    /** {@return the backoff before the first retry, as in {@link QuorateListener#retryAfter}} */
    String retryAfter() default "";

    /** {@return the longest backoff, as in {@link QuorateListener#maxBackoff}} */
    String maxBackoff() default "";
}
