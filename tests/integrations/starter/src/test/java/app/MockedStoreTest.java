package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.mockito.Mockito.mock;

import io.micrometer.core.instrument.MeterRegistry;
import org.junit.jupiter.api.Test;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.context.SpringBootTest;
import org.springframework.context.ApplicationContext;
import org.springframework.context.annotation.Bean;
import org.springframework.context.annotation.Configuration;
import org.springframework.context.annotation.Import;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.bean.override.mockito.MockitoBean;
import quorate.java.KvStore;
import quorate.spring.QuorateListener;

/** An application's own tests may replace the store with a mock, all of whose methods return null. */
@SpringBootTest(properties = {"spring.main.banner-mode=off", "logging.level.root=warn", "spring.jmx.enabled=true"})
@DirtiesContext
class MockedStoreTest {
    @Configuration
    @Import(Apps.Everything.class)
    static class Application {}

    @MockitoBean
    KvStore store;

    @Autowired
    ApplicationContext app;

    @Test
    void theApplicationStartsWithItsMetricsAndHealth() throws Exception {
        assertThat(app.getBean(MeterRegistry.class).get("quorate.connected").gauge().value()).isZero();
        assertThat(ActuatorTest.health(app)).startsWith("DOWN");
    }

    static class Listening {
        @Bean
        KvStore store() {
            return mock(KvStore.class);
        }

        @QuorateListener(queue = "mocked")
        void run(String job) {}
    }

    @Test
    void annotatedMethodsSayHowToTurnThemOff() {
        assertThatThrownBy(Apps.client(Listening.class)::run)
                .hasStackTraceContaining("Listening.run cannot run on a mock")
                .hasStackTraceContaining("quorate.jobs.enabled=false");
        Apps.client(Listening.class).run("--quorate.jobs.enabled=false").close();
    }
}
