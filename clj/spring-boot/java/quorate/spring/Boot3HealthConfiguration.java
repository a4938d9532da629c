package quorate.spring;

import org.springframework.boot.actuate.autoconfigure.health.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.actuate.health.Health;
import org.springframework.boot.actuate.health.HealthIndicator;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import quorate.java.KvStore;

/** The health indicator, with the classes of Spring Boot 3. */
@Configuration(proxyBeanMethods = false)
@ConditionalOnClass({HealthIndicator.class, ConditionalOnEnabledHealthIndicator.class})
class Boot3HealthConfiguration {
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
