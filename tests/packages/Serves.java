import java.net.HttpURLConnection;
import java.net.Proxy;
import java.nio.file.Path;
import quorate.java.HttpApi;
import quorate.java.KvStore;
import quorate.java.Quorate;

/** Serves HTTP from an embedded store, on a thread whose context class loader cannot see Quorate. */
public final class Serves {
    private Serves() {}

    public static void main(String[] arguments) throws Exception {
        Thread.currentThread().setContextClassLoader(ClassLoader.getPlatformClassLoader());
        try (KvStore store = Quorate.kv("a").directory(Path.of("served")).set("default-command-timeout", 60_000).open();
                HttpApi api = HttpApi.of(store).serve(0)) {
            store.put("ready", new byte[0]).join();
            var request = (HttpURLConnection) api.url().resolve("/_keys").toURL().openConnection(Proxy.NO_PROXY);
            request.setReadTimeout(60_000);
            System.out.println("HTTP " + request.getResponseCode());
            request.disconnect();
        }
    }
}
