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
 * bean's proxy, so a {@code @Transactional} method commits before the acknowledgement. A job runs at least once.
 *
 * <p>All attributes accept <code>${placeholders}</code>.
 */
@Documented
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.METHOD, ElementType.ANNOTATION_TYPE})
public @interface QuorateListener {
    /** {@return the name of the queue} */
    String queue();

    /** {@return how many jobs this instance runs at once} */
    String threads() default "1";

    /** {@return the time after which a job is interrupted and fails, such as {@code 5m}; unlimited by default} */
    String timeout() default "";

    /** {@return the attempts before a job is dead-lettered, stored with the queue; by default it keeps its setting} */
    String attempts() default "";

    /** {@return the name of a {@link quorate.java.Codec} bean; by default {@link QuorateCodecs} provides the codec} */
    String codec() default "";
}
