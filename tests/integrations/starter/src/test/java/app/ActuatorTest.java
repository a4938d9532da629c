package app;

import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import io.micrometer.core.instrument.MeterRegistry;
import io.micrometer.core.instrument.Timer;
import java.util.concurrent.CompletionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import org.springframework.boot.actuate.context.properties.ConfigurationPropertiesReportEndpoint;
import org.springframework.boot.actuate.env.EnvironmentEndpoint;
import org.springframework.boot.health.actuate.endpoint.HealthEndpoint;
import org.springframework.boot.health.actuate.endpoint.IndicatedHealthDescriptor;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import quorate.java.Codec;
import quorate.java.KvStore;
import quorate.java.TestCluster;
import quorate.spring.QuorateListener;

class ActuatorTest {
    static class Handler {
        @QuorateListener(queue = "measured", attempts = "1")
        void run(String job) {
            Integer.parseInt(job);
        }
    }

    static String health(ApplicationContext app) {
        var health = (IndicatedHealthDescriptor) app.getBean(HealthEndpoint.class).healthForPath("quorate");
        return health.getStatus() + " " + health.getDetails();
    }

    @Test
    void healthAndMetricsFollowTheCluster() throws Exception {
        try (TestCluster<KvStore> cluster = TestCluster.start(1);
                var app = Apps.unconfigured(Apps.Everything.class, Handler.class)
                        .properties(Apps.servers(cluster), "spring.jmx.enabled=true")
                        .run("--quorate.command-timeout=5s")) {
            KvStore store = app.getBean(KvStore.class);
            MeterRegistry meters = app.getBean(MeterRegistry.class);
            until(() -> health(app).matches("UP .*leader=a.*"));
            assertThat(meters.get("quorate.connected").gauge().value()).isOne();

            store.queue("measured", Codec.text()).put("1").join();
            store.queue("measured", Codec.text()).put("one").join();
            until(() -> meters.find("quorate.jobs").tag("queue", "measured").timers().size() == 2);
            assertThat(meters.find("quorate.jobs").tag("error", "NumberFormatException").timer()).isNotNull();
            Timer writes = meters.get("quorate.requests").tags("kind", "write", "error", "none").timer();
            assertThat(writes.count()).isGreaterThanOrEqualTo(2);
            assertThat(writes.totalTime(TimeUnit.NANOSECONDS)).isPositive();

            cluster.kill("a");
            until(() -> health(app).matches("DOWN .*problem=.*"));
            assertThat(meters.get("quorate.connected").gauge().value()).isZero();
            assertThatThrownBy(store.get("key")::join).isInstanceOf(CompletionException.class);
            assertThat(meters.get("quorate.requests").tags("kind", "read", "error", "unavailable").timer().count())
                    .isPositive();

            cluster.restart("a");
            until(() -> health(app).startsWith("UP"));
        }
    }

    static class OwnStore {
        @Bean(destroyMethod = "")
        KvStore store() {
            return Apps.STORE;
        }
    }

    @Test
    void endpointsThatShowValuesHideTheToken() {
        try (var app = Apps.unconfigured(Apps.Everything.class, OwnStore.class).run(
                "--quorate.token=secret",
                "--quorate.name=shown",
                "--management.health.quorate.enabled=false",
                "--spring.jmx.enabled=true",
                "--management.endpoints.jmx.exposure.include=env,configprops",
                "--management.endpoint.env.show-values=always",
                "--management.endpoint.configprops.show-values=always")) {
            assertThat(app.containsBean("quorateHealthIndicator")).isFalse();
            var entry = app.getBean(EnvironmentEndpoint.class).environmentEntry("quorate.token");
            assertThat(entry.getProperty().getValue()).isEqualTo("******");
            var report = app.getBean(ConfigurationPropertiesReportEndpoint.class)
                    .configurationPropertiesWithPrefix("quorate");
            var bean = report.getContexts().get(app.getId()).getBeans().values().iterator().next();
            assertThat(bean.getProperties() + " " + bean.getInputs()).contains("shown").doesNotContain("secret");
        }
    }
}
