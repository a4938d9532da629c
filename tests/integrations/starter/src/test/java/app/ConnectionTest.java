package app;

import static app.Apps.client;
import static app.Apps.unconfigured;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import clojure.java.api.Clojure;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.builder.SpringApplicationBuilder;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.core.env.SystemEnvironmentPropertySource;
import org.springframework.integration.support.locks.DefaultLockRegistry;
import org.springframework.integration.support.locks.LockRegistry;
import quorate.java.Codec;
import quorate.java.Edn;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.QuorateException;
import quorate.java.QuorateException.Reason;
import quorate.java.SharedValue;
import quorate.java.Status;
import quorate.java.TestCluster;
import quorate.java.Token;
import quorate.spring.QuorateClientCustomizer;
import quorate.spring.QuorateCodecs;
import quorate.spring.QuorateProperties;
import quorate.spring.QuorateScheduled;

@ExtendWith(OutputCaptureExtension.class)
class ConnectionTest {
    private static final String SECRET = "a-secret-that-must-not-show-0123456789";

    @TempDir
    Path files;

    private static SpringApplicationBuilder bare() {
        return unconfigured(Apps.OnlyQuorate.class);
    }

    @Test
    void withoutServersItDoesNotStart(CapturedOutput output) {
        assertThatThrownBy(bare()::run).hasMessageContaining("quorate.servers is not set");
        assertThat(output).contains("APPLICATION FAILED TO START", "quorate.embedded.enabled=true");
    }

    @Test
    void contradictionsAreRefusedWithoutShowingSecrets(CapturedOutput output) {
        assertThatThrownBy(() -> client().run("--quorate.embedded.enabled=true"))
                .hasMessageContaining("Both quorate.servers and quorate.embedded.enabled");
        assertThatThrownBy(() -> client().run("--quorate.token=" + SECRET, "--quorate.token-file=token"))
                .hasMessageContaining("Both quorate.token and quorate.token-file");
        assertThatThrownBy(() -> bare().run("--quorate.servers=http://me:" + SECRET + "@127.0.0.1"))
                .hasMessageContaining("contains a URL");
        assertThat(output).doesNotContain(SECRET);
    }

    @Test
    void theEmbeddedNodeAnnouncesItselfAndCleansUp(CapturedOutput output) {
        Path directory;
        try (var app = client().run("--quorate.embedded.enabled=true", "--quorate.servers=")) {
            assertThat(app.getBean(KvStore.class).put("key", new byte[1]).join().succeeded()).isTrue();
            directory = Path.of(output.getAll().replaceAll("(?s).*embedded single node in (.*?), for.*", "$1"));
            assertThat(directory).isNotEmptyDirectory();
        }
        assertThat(directory).doesNotExist();
    }

    @Test
    void theEmbeddedNodeKeepsAConfiguredDirectory(@TempDir Path directory) {
        for (long start = 1; start <= 2; start++) {
            try (var app = bare().run("--quorate.embedded.enabled=true", "--quorate.embedded.directory=" + directory)) {
                assertThat(app.getBean(KvStore.class).add("starts", 1).join()).hasValue(start);
            }
        }
    }

    static class Own {
        @Bean(destroyMethod = "")
        KvStore store() {
            return Apps.STORE;
        }

        @Bean
        DefaultLockRegistry registry() {
            return new DefaultLockRegistry();
        }

        @Bean
        LockProvider provider() {
            return configuration -> Optional.empty();
        }

        @Bean
        QuorateCodecs codecs() {
            return type -> Codec.edn();
        }

        @Bean
        String quorateHealthIndicator() {
            return "ours";
        }
    }

    @Test
    void theApplicationsBeansWin() {
        try (var app = bare().sources(Own.class).run()) {
            assertThat(List.of(KvStore.class, LockRegistry.class, LockProvider.class, QuorateCodecs.class))
                    .flatMap(type -> List.of(app.getBeanNamesForType(type)))
                    .containsExactly("store", "registry", "provider", "codecs");
            assertThat(app.getBean("quorateHealthIndicator")).isEqualTo("ours");
        }
    }

    @Test
    void itCanBeTurnedOff() {
        try (var app = bare().run("--quorate.enabled=false")) {
            assertThat(app.getBeanNamesForType(KvStore.class)).isEmpty();
        }
    }

    static class Named {
        @Bean
        QuorateClientCustomizer customizer() {
            return options -> options.name("customized");
        }
    }

    @Test
    void theClientIsNamedAfterTheApplicationUnlessCustomized() {
        try (var app = client().run("--spring.application.name=My Shop");
                var customized = client(Named.class).run()) {
            assertThat(app.getBean(KvStore.class).status().name()).startsWith("My-Shop-");
            assertThat(customized.getBean(KvStore.class).status().name()).isEqualTo("customized");
        }
    }

    @Test
    void byDefaultItDiscoversServersAndRefusesStaleTransactions() {
        try (TestCluster<KvStore> cluster = TestCluster.start(1);
                var app = bare().properties(Apps.servers(cluster)).run("--quorate.command-timeout=5s")) {
            KvStore store = app.getBean(KvStore.class);
            SharedValue<String> value = store.value("value", Codec.text(), "cached");
            // Java's status does not list them.
            until(() -> Clojure.var("quorate.raft", "status").invoke(store.unwrap()) instanceof Map<?, ?> status
                    && status.get(Edn.keyword("discovered")) instanceof List<?> servers
                    && !servers.isEmpty());
            cluster.kill("a");
            until(() -> store.status().leader() == null);
            assertThatThrownBy(() -> store.atomically(value::get)).isInstanceOf(QuorateException.class);
        }
    }

    @Test
    void byDefaultTheCachesOfAFailedClientThrow() {
        try (KvStore first = Quorate.kv("a").directory(files.resolve("first")).clients("127.0.0.1:0").open()) {
            String address = first.cluster().clientAddress().orElseThrow();
            try (var app = bare().run("--quorate.servers=" + address)) {
                KvStore store = app.getBean(KvStore.class);
                SharedValue<String> value = store.value("value", Codec.text(), "cached");
                first.close();
                try (KvStore stranger = Quorate.kv("a")
                        .directory(files.resolve("stranger"))
                        .clients(address)
                        .clientTokens(Token.of("other", SECRET).admin())
                        .open()) {
                    until(() -> store.status().role() == Status.Role.CLOSED);
                }
                assertThatThrownBy(value::get).isInstanceOf(QuorateException.class);
            }
        }
    }

    static class Narrow {
        volatile boolean ran;

        @QuorateScheduled(name = "narrow", every = "1s")
        void run() {
            ran = true;
        }
    }

    @Test
    void itConnectsWithTlsAndANarrowTokenFromTheEnvironment(CapturedOutput output) throws Exception {
        try (KvStore server = Apps.tlsServer(files)
                .clientTokens(Token.of("app", SECRET).queues("narrow").write("shedlock/").read("shedlock/"))
                .open()) {
            String address = server.cluster().clientAddress().orElseThrow();
            Map<String, Object> variables = Map.of(
                    "QUORATE_SERVERS", address,
                    "QUORATE_TOKEN", SECRET,
                    "QUORATE_CA", files.resolve("ca.pem").toString(),
                    "QUORATE_TOKEN_FILE", "",
                    // These are for other programs. Kubernetes sets the last for a service named quorate.
                    "QUORATE_LIBRARY", "libquorate.so",
                    "QUORATE_LOG", "debug",
                    "QUORATE_CLIENT_PORT", "23000",
                    "QUORATE_SERVER", "http://127.0.0.1:3000",
                    "QUORATE_PORT", "tcp://127.0.0.1:3000");
            StandardEnvironment environment = new StandardEnvironment();
            environment.getPropertySources()
                    .replace("systemEnvironment", new SystemEnvironmentPropertySource("systemEnvironment", variables));
            try (var app = bare().sources(Narrow.class).environment(environment).run()) {
                until(() -> app.getBean(Narrow.class).ran);
                Duration minute = Duration.ofMinutes(1);
                app.getBean(LockProvider.class)
                        .lock(new LockConfiguration(Instant.now(), "narrow", minute, Duration.ZERO))
                        .orElseThrow()
                        .unlock();
                assertThat(app.getBean(QuorateProperties.class) + " " + app.getBean(KvStore.class).status())
                        .doesNotContain(SECRET);
            }
            String[] common = {"quorate.servers=" + address, "quorate.ca=" + files.resolve("ca.pem").toUri()};
            Path tokenFile = Files.writeString(files.resolve("token"), SECRET + "\n");
            bare().properties(common).run("--quorate.token-file=" + tokenFile).close();
            assertThatThrownBy(() -> bare().properties(common).run("--quorate.token=" + SECRET + "-wrong"))
                    .rootCause()
                    .isInstanceOfSatisfying(
                            QuorateException.class, e -> assertThat(e.reason()).isEqualTo(Reason.DENIED));
        }
        assertThat(output).doesNotContain(SECRET);
    }

    @Test
    void everyPropertyHasMetadata() throws Exception {
        List<Map<String, Object>> properties = Apps.propertyMetadata();
        assertThat(properties).allSatisfy(property -> assertThat(property).containsKey("description"));
        assertThat(properties).anySatisfy(property -> assertThat(property)
                .containsEntry("name", "quorate.jobs.grace-period")
                .containsEntry("defaultValue", "20s"));
    }
}
