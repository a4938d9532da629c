package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.awaitility.Awaitility.await;

import com.jayway.jsonpath.JsonPath;
import java.io.IOException;
import java.io.InputStream;
import java.net.URI;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.TestCluster;
import quorate.spring.QuorateAutoConfiguration;
import quorate.spring.QuorateProperties;

/** Starts applications for the tests. */
public final class Apps {
    /** Shared by all tests that do not harm it. */
    static final TestCluster<KvStore> CLUSTER = TestCluster.start(1);

    /** Reads and writes behind the applications' backs. */
    static final KvStore STORE = CLUSTER.connect().set("default-command-timeout", 60_000).open();

    static {
        Runtime.getRuntime().addShutdownHook(new Thread(CLUSTER::close));
    }

    /** Quicker than all auto-configurations. */
    @ImportAutoConfiguration({QuorateAutoConfiguration.class, LifecycleAutoConfiguration.class})
    static class OnlyQuorate {}

    @EnableAutoConfiguration
    public static class Everything {}

    private Apps() {}

    public static SpringApplicationBuilder unconfigured(Class<?>... sources) {
        return new SpringApplicationBuilder(sources)
                .registerShutdownHook(false)
                .properties("spring.main.banner-mode=off", "logging.level.root=warn", "quorate.command-timeout=1m");
    }

    static SpringApplicationBuilder client(Class<?>... sources) {
        return unconfigured(sources).sources(OnlyQuorate.class).properties(servers(CLUSTER));
    }

    static String servers(TestCluster<?> cluster) {
        return "quorate.servers=" + String.join(",", cluster.clientAddresses());
    }

    /** A server with a new certificate. Its CA is {@code ca.pem} in {@code files}. */
    static KvStore.Builder tlsServer(Path files) throws Exception {
        openssl(files, "-subj /CN=ca -keyout ca.key -out ca.pem");
        openssl(files, "-subj /CN=a -keyout a.key -out a.pem -CA ca.pem -CAkey ca.key"
                + " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE");
        return server(files.resolve("data"))
                .tls(files.resolve("a.pem"), files.resolve("a.key"), files.resolve("ca.pem"));
    }

    static KvStore.Builder server(Path directory) {
        return Quorate.kv("a").directory(directory).clients("127.0.0.1:0").waitForCluster(Duration.ofMinutes(1));
    }

    private static void openssl(Path directory, String arguments) throws Exception {
        String common = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 90 ";
        Process process = new ProcessBuilder((common + arguments).split(" "))
                .directory(directory.toFile())
                .redirectErrorStream(true)
                .start();
        String said = new String(process.getInputStream().readAllBytes());
        assertThat(process.waitFor()).as(said).isZero();
    }

    /** The starter's properties, as its jar describes them to IDEs. */
    static List<Map<String, Object>> propertyMetadata() throws IOException {
        String jar = QuorateProperties.class.getResource("QuorateProperties.class").toString();
        String metadata = jar.replaceAll("quorate/spring/[^/]*$", "META-INF/spring-configuration-metadata.json");
        try (InputStream in = URI.create(metadata).toURL().openStream()) {
            return JsonPath.read(in, "$.properties");
        }
    }

    public static void until(Callable<Boolean> condition) {
        await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(20)).until(condition);
    }
}
