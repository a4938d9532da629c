package quorate.java;

import clojure.java.api.Clojure;
import clojure.lang.AFn;
import clojure.lang.IFn;
import java.time.Duration;
import java.util.List;
import java.util.function.BooleanSupplier;

/** Helpers shared by the tests. */
final class Fixtures {
    static final Duration LONG = Duration.ofSeconds(60);

    private Fixtures() {}

    static byte[] bytes(String text) {
        return Codec.text().encode(text);
    }

    static String text(byte[] bytes) {
        return Codec.text().decode(bytes);
    }

    static KvStore.Builder server(String name) {
        return Quorate.kv(name)
                .set("default-command-timeout", LONG.toMillis())
                .set("timeout-ms", 1000)
                .set("log-bytes", 1 << 20)
                .set("log-level", "error");
    }

    /** Evaluates Clojure code in which {@code store} is bound. */
    static Object clojure(KvStore store, String code) {
        String source = "(require 'quorate.data 'quorate.locks 'quorate.queues) (fn [store] " + code + ")";
        return ((IFn) Clojure.var("clojure.core", "load-string").invoke(source)).invoke(store.unwrap());
    }

    /** Waits for {@code condition}, and fails after {@link #LONG}. The stack trace shows which one it was. */
    static void until(BooleanSupplier condition) {
        fixture("poll").invoke("a condition", LONG.toSeconds(), new AFn() {
            @Override
            public Object invoke() {
                return condition.getAsBoolean();
            }
        });
    }

    /** A loopback address that no other test process will use. */
    static String freeAddress() {
        return (String) ((List<?>) fixture("free-addresses").invoke(1)).get(0);
    }

    /** These tests share a JVM, and so its reserved ports, with the Clojure tests. */
    private static IFn fixture(String name) {
        Clojure.var("clojure.core", "require").invoke(Clojure.read("quorate.clusters"));
        return Clojure.var("quorate.clusters", name);
    }
}
