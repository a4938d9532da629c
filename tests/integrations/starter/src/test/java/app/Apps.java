package app;

import static org.awaitility.Awaitility.await;

import java.time.Duration;
import java.util.concurrent.Callable;
import org.springframework.boot.autoconfigure.EnableAutoConfiguration;
import org.springframework.boot.autoconfigure.ImportAutoConfiguration;
import org.springframework.boot.autoconfigure.context.LifecycleAutoConfiguration;
import org.springframework.boot.builder.SpringApplicationBuilder;
import quorate.java.KvStore;
import quorate.java.TestCluster;
import quorate.spring.QuorateAutoConfiguration;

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

    public static void until(Callable<Boolean> condition) {
        await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(20)).until(condition);
    }
}
