package shop;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import quorate.java.KvStore;
import quorate.java.SharedMap;
import quorate.spring.QuorateCodecs;

/** A stateless service whose instances share a Quorate cluster and a database. */
@SpringBootApplication
public class ShopApplication {
    public static void main(String[] arguments) {
        SpringApplication.run(ShopApplication.class, arguments);
    }

    @Bean
    SharedMap<Product> products(KvStore store, QuorateCodecs codecs) {
        return store.map("products", codecs.of(Product.class));
    }
}
