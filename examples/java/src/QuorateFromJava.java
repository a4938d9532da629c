import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.TimeUnit;
import quorate.java.KvStore;
import quorate.java.Quorate;

/**
 * Quorate from plain Java: opens the key-value store on a single server, counts a visit, and closes it.
 *
 * <p>{@code QuorateFromJava DIRECTORY}. With more servers only the settings change, see the README.
 */
public final class QuorateFromJava {
    private static final long PATIENCE_SECONDS = 30;

    private QuorateFromJava() {}

    private static CompletableFuture<Long> visits(KvStore store) {
        return store.get("visits")
                .thenApply(found -> found.map(entry -> Long.valueOf(new String(entry.value(), StandardCharsets.UTF_8)))
                        .orElse(0L));
    }

    /** Opens, counts, closes. */
    public static void main(String[] arguments) throws Exception {
        if (arguments.length != 1) {
            System.err.println("usage: QuorateFromJava DIRECTORY");
            System.exit(2);
        }
        try (KvStore store = Quorate.kv("solo").directory(Path.of(arguments[0])).open()) {
            // Every call returns a future at once. The futures are chained, and only the last is waited for.
            CompletableFuture<Long> counted = visits(store)
                    .thenCompose(before ->
                            store.put("visits", Long.toString(before + 1).getBytes(StandardCharsets.UTF_8)))
                    .thenCompose(written -> visits(store));
            System.out.println("visits: " + counted.get(PATIENCE_SECONDS, TimeUnit.SECONDS));
        }
    }
}
