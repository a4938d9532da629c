package quorate.spring;

import static org.springframework.context.support.AbstractApplicationContext.LIFECYCLE_PROCESSOR_BEAN_NAME;

import io.micrometer.core.instrument.binder.MeterBinder;
import java.io.IOException;
import net.javacrumbs.shedlock.core.LockProvider;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.beans.factory.ObjectProvider;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.boot.actuate.endpoint.SanitizingFunction;
import org.springframework.boot.autoconfigure.AutoConfiguration;
import org.springframework.boot.autoconfigure.condition.ConditionalOnClass;
import org.springframework.boot.autoconfigure.condition.ConditionalOnMissingBean;
import org.springframework.boot.autoconfigure.condition.SearchStrategy;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.health.autoconfigure.contributor.ConditionalOnEnabledHealthIndicator;
import org.springframework.boot.health.contributor.HealthIndicator;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Conditional;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.support.DefaultLifecycleProcessor;
import org.springframework.core.env.Environment;
import org.springframework.integration.support.locks.LockRegistry;
import org.springframework.transaction.ConfigurableTransactionManager;
import quorate.java.KvStore;
import quorate.shedlock.QuorateLockProvider;

/** Configures a {@link KvStore} and what builds on it. Each bean gives way to one that the application defines. */
@AutoConfiguration(after = LifecycleAutoConfiguration.class)
@Conditional(EnabledCondition.Starter.class)
@EnableConfigurationProperties(QuorateProperties.class)
public final class QuorateAutoConfiguration {
    QuorateAutoConfiguration() {}

    @Bean
    StoreFactory quorateStoreFactory(QuorateProperties properties, Environment environment) {
        return new StoreFactory(properties, environment.getProperty("spring.application.name", "client"));
    }

    @Bean
    @ConditionalOnMissingBean
    KvStore quorateStore(StoreFactory factory, ObjectProvider<QuorateClientCustomizer> customizers) throws IOException {
        return factory.open(customizers.orderedStream().toList());
    }

    @Bean
    @ConditionalOnMissingBean
    QuorateCodecs quorateCodecs(BeanFactory beans) {
        return new JsonCodecs(beans);
    }

    @Bean
    Watchdog quorateWatchdog(KvStore store, ConfigurableApplicationContext context) {
        return new Watchdog(store, context);
    }

    @Bean
    @Conditional(EnabledCondition.Jobs.class)
    JobWorkers quorateJobWorkers(
            KvStore store, QuorateProperties properties, ConfigurableApplicationContext context, Watchdog watchdog) {
        return new JobWorkers(store, properties.getJobs(), context, watchdog);
    }

    @Bean
    @Conditional(EnabledCondition.Jobs.class)
    static DrainingLifecycle quorateDrainingLifecycle(ObjectProvider<JobWorkers> workers) {
        return new DrainingLifecycle(workers);
    }

    /** Without such a bean, the context would create a processor that {@link DrainingLifecycle} never sees. */
    @Bean(LIFECYCLE_PROCESSOR_BEAN_NAME)
    @ConditionalOnMissingBean(name = LIFECYCLE_PROCESSOR_BEAN_NAME, search = SearchStrategy.CURRENT)
    DefaultLifecycleProcessor quorateLifecycleProcessor() {
        return new DefaultLifecycleProcessor();
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(ConfigurableTransactionManager.class)
    static class TransactionConfiguration {
        @Bean
        static TransactionManagers quorateTransactionManagers(ConfigurableListableBeanFactory beans) {
            return new TransactionManagers(beans);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(LockRegistry.class)
    static class LockRegistryConfiguration {
        @Bean
        @ConditionalOnMissingBean(LockRegistry.class)
        QuorateLockRegistry quorateLockRegistry(KvStore store, QuorateProperties properties) {
            return new QuorateLockRegistry(
                    store, properties.getLocks().getPrefix(), properties.getLocks().getGracePeriod());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(value = LockProvider.class, name = "quorate.shedlock.QuorateLockProvider")
    static class ShedLockConfiguration {
        @Bean
        @ConditionalOnMissingBean(LockProvider.class)
        QuorateLockProvider quorateLockProvider(KvStore store, QuorateProperties properties) {
            return new QuorateLockProvider(
                    store, properties.getShedlock().getKeyPrefix(), properties.getLocks().getGracePeriod());
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(HealthIndicator.class)
    static class HealthConfiguration {
        @Bean
        @ConditionalOnEnabledHealthIndicator("quorate")
        @ConditionalOnMissingBean(name = {"quorateHealthIndicator", "quorateHealthContributor"})
        HealthIndicator quorateHealthIndicator(KvStore store, Watchdog watchdog) {
            return new StoreHealth(store, watchdog);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(MeterBinder.class)
    static class MetricsConfiguration {
        @Bean
        @ConditionalOnMissingBean
        QuorateMetrics quorateMetrics(KvStore store) {
            return new QuorateMetrics(store);
        }
    }

    @Configuration(proxyBeanMethods = false)
    @ConditionalOnClass(SanitizingFunction.class)
    static class SanitizingConfiguration {
        /** Hides the token in the endpoints env and configprops, even if they are told to show values. */
        @Bean
        SanitizingFunction quorateTokenSanitizer() {
            return data -> data.getKey().matches("(?i)quorate[._]token") ? data.withSanitizedValue() : data;
        }
    }
}
