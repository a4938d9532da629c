import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import quorate.java.Codec;
import quorate.java.KvStore;
import quorate.java.Quorate;
import quorate.java.Txn;

/** Uses each feature for the first time, concurrently, on threads whose context class loader cannot see Quorate. */
public final class FirstUse {
    private FirstUse() {}

    public static void main(String[] arguments) throws Exception {
        Txn txn = new Txn().delete("key");
        try (KvStore store = Quorate.kv("a").directory(Path.of("data")).set("default-command-timeout", 60_000).open()) {
            concurrently(
                    () -> keepsTheInterrupt(() -> store.lock("first")),
                    () -> store.map("users", Codec.text()).put("1", "Ada"),
                    () -> store.set("tags").add("new"),
                    () -> store.counter("visits").add(1).join(),
                    () -> store.queue("mail", Codec.text()).put("hello").join(),
                    () -> store.log("events", Codec.text()).append("started").join(),
                    // Left open: closing the store must stop it.
                    () -> store.queue("mail", Codec.text()).work(2, job -> job.value()),
                    () -> store.acquire("lock").join().release().join(),
                    () -> store.transact(txn).join());
            System.out.println("stored " + store.map("users", Codec.text()).get("1"));
        }
    }

    private static void keepsTheInterrupt(Runnable use) {
        Thread.currentThread().interrupt();
        use.run();
        if (!Thread.interrupted()) {
            throw new AssertionError("Loading a namespace cleared the interrupt flag.");
        }
    }

    private static void concurrently(Runnable... uses) throws Exception {
        List<FutureTask<Void>> tasks = new ArrayList<>();
        for (Runnable use : uses) {
            var task = new FutureTask<Void>(use, null);
            var thread = new Thread(task);
            thread.setContextClassLoader(ClassLoader.getPlatformClassLoader());
            thread.setDaemon(true);
            thread.start();
            tasks.add(task);
            // Staggered, so that later threads find a namespace half loaded.
            thread.join(30);
        }
        for (var task : tasks) {
            task.get(2, TimeUnit.MINUTES);
        }
    }
}
