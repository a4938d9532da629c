package quorate.java;

import clojure.java.api.Clojure;
import clojure.lang.IFn;
import java.io.IOException;
import java.net.BindException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.time.Duration;
import java.util.function.BooleanSupplier;

/** Helpers shared by the tests. */
final class Fixtures {
    static final Duration LONG = Duration.ofSeconds(60);

    private static int nextPort = 11_300;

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
                .set("log-bytes", 1 << 20)
                .set("log-level", "error");
    }

    /** Evaluates Clojure code in which {@code store} is bound. */
    static Object clojure(KvStore store, String code) {
        String source = "(require 'quorate.data 'quorate.locks 'quorate.queues) (fn [store] " + code + ")";
        return ((IFn) Clojure.var("clojure.core", "load-string").invoke(source)).invoke(store.unwrap());
    }

    /** Bounded by the test's timeout. */
    static void until(BooleanSupplier condition) throws InterruptedException {
        while (!condition.getAsBoolean()) {
            Thread.sleep(10);
        }
    }

    /** Below the ephemeral range, so that no other connection takes the port before a late server binds it. */
    static synchronized String freeAddress() throws IOException {
        try (ServerSocket socket = new ServerSocket(nextPort++, 1, InetAddress.getLoopbackAddress())) {
            return "127.0.0.1:" + socket.getLocalPort();
        } catch (BindException taken) {
            return freeAddress();
        }
    }
}
