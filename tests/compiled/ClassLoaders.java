import java.io.File;
import java.io.IOException;
import java.lang.ref.WeakReference;
import java.net.URL;
import java.net.URLClassLoader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.FutureTask;
import java.util.concurrent.TimeUnit;
import java.util.jar.JarEntry;
import java.util.jar.JarFile;
import java.util.stream.Stream;

/**
 * Runs Quorate in its own class loader, as an application server does. Linux only.
 * Usage: ClassLoaders foreign|redeploy CLASSPATH, which starts with Quorate's two jars and includes FirstUse.
 */
public final class ClassLoaders {
    private ClassLoaders() {}

    public static void main(String[] arguments) throws Exception {
        String[] classpath = arguments[1].split(File.pathSeparator);
        if (arguments[0].equals("redeploy")) {
            redeploy(classpath);
        } else {
            foreign(classpath);
        }
    }

    private static URLClassLoader loader(String[] classpath) throws IOException {
        URL[] urls = new URL[classpath.length];
        for (int i = 0; i < urls.length; i++) {
            urls[i] = Path.of(classpath[i]).toUri().toURL();
        }
        return new URLClassLoader(urls, ClassLoader.getPlatformClassLoader());
    }

    private static Object run(ClassLoader loader) throws ReflectiveOperationException {
        return loader.loadClass("FirstUse").getMethod("main", String[].class).invoke(null, (Object) new String[0]);
    }

    /** No thread's context class loader can see Quorate. */
    private static void foreign(String[] classpath) throws Exception {
        try (var loader = loader(classpath);
                var library = new JarFile(classpath[0]);
                var server = new JarFile(classpath[1])) {
            // Class initializers must not wait for a thread that is loading a namespace.
            Class.forName("quorate.java.Clj", true, loader);
            synchronized (loader.loadClass("clojure.lang.RT").getField("REQUIRE_LOCK").get(null)) {
                var initialize = new FutureTask<>(() -> Class.forName("quorate.java.KvStore", true, loader));
                new Thread(initialize).start();
                initialize.get(1, TimeUnit.MINUTES);
            }
            run(loader);
            List<String> classes = Stream.concat(library.stream(), server.stream())
                    .map(JarEntry::getName)
                    .filter(file -> file.matches("quorate/(?!cli|load|tools|java/junit).*\\.class"))
                    .map(file -> file.replaceFirst("\\.class$", "").replace('/', '.'))
                    .toList();
            var require = loader.loadClass("quorate.impl.Vars").getDeclaredMethod("require", String.class);
            require.setAccessible(true);
            for (String name : classes) {
                if (name.endsWith("__init")) {
                    require.invoke(null, name.replace("__init", "").replace('_', '-'));
                }
            }
            // An inner function's class is initialized on first use, and looks up its class constants through the
            // context class loader. This covers the functions that the run did not reach.
            List<String> failures = new ArrayList<>();
            for (String name : classes) {
                try {
                    Class.forName(name, true, loader);
                } catch (LinkageError e) {
                    failures.add(name + ": " + e.getCause());
                }
            }
            check(failures.isEmpty(), "Move the class constants of these to the top level: " + failures);
        }
    }

    private static WeakReference<ClassLoader> deploy(String[] classpath) throws Exception {
        try (var loader = loader(classpath)) {
            var task = new FutureTask<>(() -> run(loader));
            var thread = new Thread(task);
            thread.setContextClassLoader(loader);
            thread.start();
            thread.join();
            task.get();
            return new WeakReference<>(loader);
        }
    }

    private static void redeploy(String[] classpath) throws Exception {
        Path temporary = Path.of(System.getProperty("java.io.tmpdir"));
        Path orphan = Files.createFile(temporary.resolve("quorate-1-libquorate.so.kept-by-1-1"));
        // The second deployment starts before the first is collected, the third after that.
        var first = deploy(classpath);
        awaitCollection(deploy(classpath));
        awaitCollection(first);
        awaitCollection(deploy(classpath));
        try (Stream<String> maps = Files.lines(Path.of("/proc/self/maps"))) {
            var code = maps.filter(line -> line.contains("libquorate") && line.contains(" r-xp ")).toList();
            check(code.size() == 1, "Expected one instance of the native library: " + code);
        }
        check(!Files.exists(orphan), "A dead JVM's copy of the library was not deleted.");
    }

    private static void awaitCollection(WeakReference<ClassLoader> loader) throws InterruptedException {
        for (int attempt = 0; attempt < 120 && !loader.refersTo(null); attempt++) {
            Thread.sleep(500);
            System.gc();
        }
        check(loader.refersTo(null), "A class loader leaked. Threads: " + Thread.getAllStackTraces().keySet());
    }

    private static void check(boolean condition, String message) {
        if (!condition) {
            throw new AssertionError(message);
        }
    }
}
