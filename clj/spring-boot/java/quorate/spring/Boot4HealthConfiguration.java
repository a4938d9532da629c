package quorate.spring;

import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.Health;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import quorate.java.KvStore;

/** The health indicator, with the classes of Spring Boot 4. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass({HealthIndicator.class, ConditionalOnEnabledHealthIndicator.class})
class Boot4HealthConfiguration {
    @Bean
    @ConditionalOnEnabledHealthIndicator("quorate")
    @ConditionalOnMissingBean(name = {"quorateHealthIndicator", "quorateHealthContributor"})
    HealthIndicator quorateHealthIndicator(KvStore store, Watchdog watchdog) {
        return () -> {
            StoreHealth health = StoreHealth.of(store, watchdog.problem());
            return (health.up() ? Health.up() : Health.down()).withDetails(health.details()).build();
        };
    }
}
