package shop;

import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.context.annotation.Bean;
import quorate.java.ClientOptions;
import quorate.java.Codec;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.SharedMap;

/** A stateless service whose instances share their data through a Quorate cluster. */
@SpringBootApplication
@EnableConfigurationProperties(ShopApplication.Connection.class)
public class ShopApplication {
    private static final Logger LOG = LoggerFactory.getLogger(ShopApplication.class);

    @ConfigurationProperties("quorate")
    record Connection(
            List<String> servers, String token, String ca, Duration connectTimeout, Duration commandTimeout) {}

    public static void main(String[] arguments) {
        SpringApplication.run(ShopApplication.class, arguments);
    }

    /** Blocks until the cluster is up. Spring closes the store at shutdown. */
    @Bean
    KvStore store(Connection connection) {
        ClientOptions client = Quorate.connect(connection.servers().toArray(String[]::new))
                .connectTimeout(connection.connectTimeout())
                .set("default-command-timeout", connection.commandTimeout().toMillis());
        if (connection.token() != null) {
            client.token(connection.token());
        }
        if (connection.ca() != null) {
            client.trust(Path.of(connection.ca()));
        }
        LOG.info("Waiting for Quorate at {}", connection.servers());
        return client.open();
    }

    @Bean
    SharedMap<Product> products(KvStore store) {
        return store.map("products", Codec.record(Product.class));
    }
}
