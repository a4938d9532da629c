package quorate.jni;

import java.io.File;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.stream.Collectors;

/**
 * Finds the native library and loads it, once: from {@code -Dquorate.library=PATH}, else from a directory of
 * {@code java.library.path}, else the copy inside the jar, under {@code native/OS-ARCH/} (such as
 * {@code native/linux-x86_64/libquorate.so}), which is first copied to a temporary file.
 *
 * <p>The JVM allows only one class loader to load a given library file; a second one gets an error that says so. If the
 * library comes from the jar, any number of class loaders can use it, and they share one instance, except on Windows.
 *
 * <p>The JVM warns when a library is loaded, unless it is started with
 * {@code --enable-native-access=ALL-UNNAMED} or from a jar with {@code Enable-Native-Access: ALL-UNNAMED} in its manifest.
 */
public final class NativeLibrary {
    /** The version of the native library that these classes need. */
    public static final String VERSION = "0.7.0";
    /** The system property that names the library's file. */
    public static final String PROPERTY = "quorate.library";

    /** What a jar can hold under {@code native/}. */
    private static final List<String> FILES = List.of("linux-x86_64/libquorate.so", "linux-aarch64/libquorate.so",
        "macos-aarch64/libquorate.dylib", "macos-x86_64/libquorate.dylib", "windows-x86_64/quorate.dll");

    private static final String WAY_OUT =
        "name another directory with -Djava.io.tmpdir=PATH, or the library itself with -D" + PROPERTY + "=PATH.";

    private static String loadedFrom;

    private NativeLibrary() {
    }

    /**
     * Loads the native library, unless it is loaded already. May be called from any thread, repeatedly; after a failure
     * it tries again.
     *
     * @return where the library was loaded from
     * @throws QuorateException {@link Code#INVALID} if no library is found or it cannot be loaded, with the places that
     *     were tried; {@link Code#REFUSED} if its version differs from that of these classes
     */
    public static synchronized String load() {
        if (loadedFrom == null) {
            String found = find();
            checkVersion(found);
            loadedFrom = found;
        }
        return loadedFrom;
    }

    /**
     * The path of the copy for this machine inside the jar.
     *
     * @return such as {@code native/linux-x86_64/libquorate.so}
     */
    public static String resource() {
        return "native/" + platform() + "/" + fileName();
    }

    private static String platform() {
        return os() + "-" + arch();
    }

    private static String find() {
        String given = System.getProperty(PROPERTY);
        if (given != null && !given.isEmpty()) {
            File file = new File(given).getAbsoluteFile();
            if (!file.isFile()) {
                throw invalid("The native library named by -D" + PROPERTY + "=" + given + " does not exist.", null);
            }
            return loadFile(file);
        }
        List<String> tried = new ArrayList<>();
        String path = System.getProperty("java.library.path", "");
        for (String directory : path.split(File.pathSeparator)) {
            File file = new File(directory.isEmpty() ? "." : directory, fileName()).getAbsoluteFile();
            if (file.isFile()) {
                return loadFile(file);
            }
            tried.add(file.getPath());
        }
        return loadResource(tried);
    }

    @SuppressWarnings("restricted")
    private static String loadFile(File file) {
        try {
            System.load(file.getPath());
        } catch (UnsatisfiedLinkError e) {
            throw invalid("The native library " + file + " cannot be loaded: " + reason(e), e);
        }
        return file.getPath();
    }

    private static String reason(UnsatisfiedLinkError e) {
        String message = String.valueOf(e.getMessage());
        if (message.contains("already loaded in another classloader")) {
            return "another class loader of this JVM has loaded it; put Quorate where both find the same classes.";
        }
        return message;
    }

    private static String loadResource(List<String> tried) {
        String resource = resource();
        try (InputStream in = NativeLibrary.class.getClassLoader().getResourceAsStream(resource)) {
            if (in == null) {
                throw missing(resource, tried);
            }
            if (os().equals("windows")) {
                loadWindowsCopy(in);
            } else {
                loadCopy(in);
            }
            return "jar:" + resource;
        } catch (IOException e) {
            throw invalid("The native library cannot be copied out of the jar to " + temporary()
                + ": " + (new File(temporary()).isDirectory() ? e.getMessage() : "there is no such directory")
                + "; " + WAY_OUT, e);
        }
    }

    /** Says what to do on this system, and for which others the class path has a library. */
    private static QuorateException missing(String resource, List<String> tried) {
        ClassLoader loader = NativeLibrary.class.getClassLoader();
        String others = FILES.stream().filter(file -> loader.getResource("native/" + file) != null)
            .map(file -> file.substring(0, file.indexOf('/'))).collect(Collectors.joining(", "));
        if (others.isEmpty()) {
            return invalid("Quorate's native library is missing: name its file with -D" + PROPERTY
                + "=PATH, put it into a directory of java.library.path, or use the jar that holds " + resource
                + "; tried " + String.join(", ", tried) + " and the class path.", null);
        }
        return invalid("Quorate's jar has native libraries for " + others + ", but this is " + platform()
            + ": run the program on one of those, use a jar that holds " + resource
            + ", or build the library from Quorate's sources"
            + " (cargo build --release -p quorate-bridge) and name its file with -D" + PROPERTY + "=PATH.", null);
    }

    private static void loadCopy(InputStream in) throws IOException {
        Path copy = Files.createTempFile("quorate-", "-" + fileName()).toAbsolutePath();
        copy.toFile().deleteOnExit();
        try {
            // Files.copy would replace the private file with one that follows the umask.
            try (var out = Files.newOutputStream(copy)) {
                in.transferTo(out);
            }
            checkExecutable(copy.toFile());
            SharedCopy.share(copy);
            loadFile(copy.toFile());
        } finally {
            // A loaded library stays mapped, so the file can be deleted at once, even if the JVM is killed later.
            Files.delete(copy);
        }
    }

    /** Windows cannot delete a loaded DLL, even at exit, so each JVM deletes the copies of those that have ended. */
    @SuppressWarnings("restricted")
    private static void loadWindowsCopy(InputStream in) throws IOException {
        Path copy = Files.createTempFile("quorate-", SharedCopy.ownerSuffix() + ".dll").toAbsolutePath();
        SharedCopy.deleteOrphansOrWarn(copy);
        try (var out = Files.newOutputStream(copy)) {
            in.transferTo(out);
        }
        try {
            System.load(copy.toString());
        } catch (UnsatisfiedLinkError e) {
            // Otherwise every attempt would leave a copy until this JVM ends.
            copy.toFile().delete();
            throw invalid("The native library " + copy + " cannot be loaded: " + reason(e)
                + ". If a policy or a virus scanner blocks DLLs there, " + WAY_OUT, e);
        }
    }

    /** Detects a file system that is mounted noexec, for which the loader's own message would be unclear. */
    private static void checkExecutable(File copy) {
        if (copy.setExecutable(true) && !copy.canExecute()) {
            throw invalid("The native library was copied out of the jar to " + temporary()
                + ", but that is mounted noexec, so nothing can be loaded from there; " + WAY_OUT, null);
        }
    }

    private static String temporary() {
        return System.getProperty("java.io.tmpdir");
    }

    private static void checkVersion(String found) {
        String version;
        try {
            version = Native.version();
        } catch (UnsatisfiedLinkError e) {
            throw new QuorateException(Code.REFUSED, "The native library " + found + " is not Quorate's.", e);
        }
        if (!VERSION.equals(version)) {
            throw new QuorateException(Code.REFUSED, "The native library " + found + " has version " + version
                + ", but these classes belong to version " + VERSION + ".", null);
        }
    }

    private static QuorateException invalid(String message, Throwable cause) {
        return new QuorateException(Code.INVALID, message, cause);
    }

    private static String fileName() {
        return System.mapLibraryName("quorate");
    }

    private static String os() {
        String name = System.getProperty("os.name", "").toLowerCase(Locale.ROOT);
        if (name.startsWith("windows")) {
            return "windows";
        }
        return name.contains("mac") ? "macos" : name;
    }

    private static String arch() {
        String name = System.getProperty("os.arch", "").toLowerCase(Locale.ROOT);
        switch (name) {
            case "amd64":
            case "x86-64":
                return "x86_64";
            case "arm64":
                return "aarch64";
            default:
                return name;
        }
    }
}
