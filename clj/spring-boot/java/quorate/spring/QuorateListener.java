package quorate.spring;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;

/**
 * Marks a bean's method that processes the jobs of a queue while the application runs.
 *
 * <p>The method returns {@code void}, and takes the job's value, the {@link quorate.java.Job}, or both. If it returns,
 * the job is acknowledged; if it throws, the job is retried and eventually dead-lettered. It is called through the
 * bean's proxy, so a {@code @Transactional} method commits before the acknowledgement. It is rolled back if the job
 * was interrupted. A write to Quorate that the method began and did not wait for fails the job if it fails. A job runs
 * at least once.
 *
 * <p>A listener of a dead-letter queue takes a {@link quorate.java.DeadLetter}, such as {@code DeadLetter<Mail>}.
 *
 * <p>All attributes accept <code>${placeholders}</code>. {@link #attempts}, {@link #retryAfter}, {@link #maxBackoff},
 * {@link #jitter} and {@link #concurrency} are stored with the queue and apply to all its consumers. If one is not set,
 * the queue keeps its setting.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface QuorateListener {
    /** {@return the name of the queue} */
    String queue() default "";

    /**
     * Instead of {@link #queue}, takes the dead letters of a queue. {@link #codec} is then that of its jobs.
     *
     * @return the name of the queue in which the jobs have failed
     */
    String deadLettersOf() default "";

    /** {@return how many jobs this instance runs at once} */
    String threads() default "1";

    /** {@return the time after which a job is interrupted and fails, such as {@code 5m}; unlimited by default} */
    String timeout() default "";

    /** {@return the attempts before a job is dead-lettered; see {@link quorate.java.QueueOption#attempts}} */
    String attempts() default "";

    /** {@return the backoff before the first retry, which doubles with each attempt; {@code 1s} for a new queue} */
    String retryAfter() default "";

    /** {@return the longest backoff; {@code 1h} for a new queue} */
    String maxBackoff() default "";

    /** {@return the largest fraction, from 0 to 1, by which a backoff is shortened at random; 0.2 by default} */
    String jitter() default "";

    /** {@return how many jobs all instances together run at once, up to 1000; unlimited for a new queue} */
    String concurrency() default "";

    /**
     * Leaves a job that this instance cannot decode to a newer version, without using its attempts. See
     * {@link quorate.java.WorkOption#skipUndecodableFor}.
     *
     * @return for how long, such as {@code 1h}; by default an hour if the queue has other workers, and otherwise zero
     */
    String skipUndecodableFor() default "";

    /** {@return the name of a {@link quorate.java.Codec} bean; by default {@link QuorateCodecs} provides the codec} */
    String codec() default "";
}
