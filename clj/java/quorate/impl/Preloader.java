package quorate.impl;

import java.io.IOException;
import java.io.InputStream;
import java.nio.charset.StandardCharsets;
import quorate.jni.NativeLibrary;
import quorate.jni.QuorateException;

/**
 * Loads on a second processor what the main thread will soon need; does nothing without one. Loading and verifying classes is most of the work of a start, and
 * neither a library nor {@code java -jar} can name an archive of classes. No class is initialised here, so no code runs in another order.
 */
public final class Preloader {
    private Preloader() {}

    /**
     * Starts to load classes.
     *
     * @param list the resource that names them in order, one a line; it may be missing
     * @param end the name before which to stop, or null
     */
    public static void classes(String list, String end) {
        // Not lambdas: the first one of a program loads many classes of the JDK.
        beside(new Thread("quorate-preloader") {
            @Override
            public void run() {
                loadAll(list, end);
            }
        });
    }

    /** Starts to load the native library. Only for a node that is about to open: until then a program may still name another library. */
    public static void nativeLibrary() {
        beside(new Thread("quorate-preloader") {
            @Override
            public void run() {
                try {
                    NativeLibrary.load();
                } catch (QuorateException e) {
                    // The thread that opens the node tries again, and reports it.
                    return;
                }
            }
        });
    }

    private static void beside(Thread thread) {
        if (1 < Runtime.getRuntime().availableProcessors()) {
            thread.setDaemon(true);
            thread.start();
        }
    }

    private static void loadAll(String resource, String end) {
        InputStream list = Preloader.class.getResourceAsStream(resource);
        if (list == null) {
            return;
        }
        try (list) {
            for (String name : new String(list.readAllBytes(), StandardCharsets.UTF_8).split("\n")) {
                if (name.equals(end)) {
                    return;
                }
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
            // The list is of another JDK or Clojure. If the class is needed, the thread that needs it gets the same error.
            return;
        }
    }
}
