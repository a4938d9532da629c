package quorate.cli;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStream;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;

/**
 * Loads and verifies classes on a second processor, shortly before the main thread needs them. That is most of the work of a start, and
 * {@code java -jar} cannot name an archive of classes. No class is initialised here, so no code runs in another order.
 */
final class Preloader extends Thread {
    /** The names of the classes that a starting server loads, in order, one a line. `dev/dist.sh` records it. */
    private static final String LIST = "/quorate/cli/classes.txt";
    /** From here on, only a server needs them. */
    private static final String FIRST_OF_SERVER = "quorate.ring.main__init";

    private final boolean server;

    private Preloader(boolean server) {
        super("quorate-preloader");
        this.server = server;
        setDaemon(true);
    }

    /** Starts to load the classes of all commands, and those of a {@code server}. Does nothing without a list or a second processor. */
    static void start(boolean server) {
        if (1 < Runtime.getRuntime().availableProcessors()) {
            new Preloader(server).start();
        }
    }

    @Override
    public void run() {
        InputStream list = Preloader.class.getResourceAsStream(LIST);
        if (list == null) {
            return;
        }
        try (BufferedReader names = new BufferedReader(new InputStreamReader(list, StandardCharsets.UTF_8))) {
            for (String name = names.readLine(); name != null && (server || !name.equals(FIRST_OF_SERVER)); name = names.readLine()) {
                load(name);
            }
        } catch (IOException e) {
            System.err.println("The jar's list of classes cannot be read, so the start takes longer: " + e);
        }
    }

    private static void load(String name) {
        try {
            // HotSpot links, and so verifies, a class before it tells its constructors (JVM_GetClassDeclaredConstructors).
            Class.forName(name, false, Preloader.class.getClassLoader()).getConstructors();
        } catch (ClassNotFoundException | LinkageError e) {
            // The list is of another JDK. If the class is needed, the thread that needs it gets the same error.
            return;
        }
    }
}
