import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import quorate.java.KvStore;
import quorate.java.Quorate;

/** A program of somebody who depends on Quorate. */
public final class Hello {
    private Hello() {}

    /** Writes and reads a value. */
    public static void main(String[] arguments) throws Exception {
        try (KvStore store = Quorate.kv("a").directory(Path.of("data")).open()) {
            store.put("user/1", "Ada".getBytes(StandardCharsets.UTF_8)).get();
            System.out.println("stored "
                    + new String(store.get("user/1").get().orElseThrow().value(), StandardCharsets.UTF_8));
        }
    }
}
