package quorate.spring;

import org.springframework.boot.autoconfigure.condition.ConditionOutcome;
import org.springframework.boot.autoconfigure.condition.SpringBootCondition;
import org.springframework.boot.context.properties.bind.Binder;
import org.springframework.context.annotation.ConditionContext;
import org.springframework.core.type.AnnotatedTypeMetadata;

/**
 * Matches unless a property binds to false. Spring's {@code @ConditionalOnProperty} compares text, so it takes
 * {@code 0}, {@code no} and {@code off} for true.
 */
abstract class EnabledCondition extends SpringBootCondition {
    private final String property;

    EnabledCondition(String property) {
        this.property = property;
    }

    @Override
    public ConditionOutcome getMatchOutcome(ConditionContext context, AnnotatedTypeMetadata metadata) {
        boolean enabled = Binder.get(context.getEnvironment()).bind(property, Boolean.class).orElse(true);
        return new ConditionOutcome(enabled, property + " is " + enabled);
    }

    static final class Starter extends EnabledCondition {
        Starter() {
            super("quorate.enabled");
        }
    }

    static final class Jobs extends EnabledCondition {
        Jobs() {
            super("quorate.jobs.enabled");
        }
    }
}
