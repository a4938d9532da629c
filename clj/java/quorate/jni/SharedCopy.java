package quorate.jni;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.nio.file.DirectoryIteratorException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.BasicFileAttributes;
import java.time.Instant;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * Lets the class loaders of one JVM share one instance of the native library. It cannot be unloaded, because sled's I/O
 * threads never exit, so a separate copy would leak with every redeployment.
 *
 * <p>The JVM refuses to load one path in two class loaders, but the dynamic linker identifies a library by inode. So
 * the first loader keeps its copy until the JVM exits, and later ones load hard links to it.
 */
final class SharedCopy {
    /** Holds "INODE:PATH" of the kept copy. System properties are the only state that class loaders share. */
    private static final String PROPERTY = "quorate.library.copy." + NativeLibrary.VERSION;

    private static final Pattern KEPT = Pattern.compile("quorate-.*\\.kept-by-((\\d{1,18})-\\d+)(\\.dll)?");

    private SharedCopy() {}

    /** Replaces {@code copy} with a link to an identical earlier copy, or else keeps it for later class loaders. */
    static void share(Path copy) {
        if (SharedCopy.class.getClassLoader() == ClassLoader.getSystemClassLoader()) {
            // Never redeployed.
            return;
        }
        try {
            // A string constant is the same object in every class loader.
            synchronized (PROPERTY) {
                if (!linkToKept(copy)) {
                    keep(copy);
                    deleteOrphans(copy);
                }
            }
        } catch (IOException | DirectoryIteratorException | UnsupportedOperationException e) {
            System.getLogger("quorate.jni")
                    .log(
                            Level.WARNING,
                            "Cannot manage hard links in " + copy.getParent()
                                    + ", so a redeployment may load another copy of the native library: " + e
                                    + ". Choose another directory with -Djava.io.tmpdir=PATH.");
        }
    }

    private static boolean linkToKept(Path copy) throws IOException {
        String[] kept = System.getProperty(PROPERTY, "").split(":", 2);
        if (kept.length < 2 || !Files.exists(Path.of(kept[1]))) {
            return false;
        }
        Path link = Files.createLink(Path.of(copy + ".link"), Path.of(kept[1]));
        try {
            // Once a cleaner has deleted the kept copy, any user can create a file with its name.
            if (!inode(link).equals(kept[0]) || Files.mismatch(link, copy) >= 0) {
                return false;
            }
            Files.move(link, copy, StandardCopyOption.ATOMIC_MOVE);
            return true;
        } finally {
            Files.deleteIfExists(link);
        }
    }

    private static void keep(Path copy) throws IOException {
        Path kept = Files.createLink(Path.of(copy + ownerSuffix()), copy);
        kept.toFile().deleteOnExit();
        System.setProperty(PROPERTY, inode(kept) + ":" + kept);
    }

    /** Marks a file's name as belonging to this JVM, for {@link #deleteOrphans}. */
    static String ownerSuffix() {
        return ".kept-by-" + identity(ProcessHandle.current());
    }

    /** Deletes the copies of ended JVMs beside {@code copy}. A failure does not prevent loading. */
    static void deleteOrphansOrWarn(Path copy) {
        try {
            deleteOrphans(copy);
        } catch (IOException | DirectoryIteratorException e) {
            String message = "Cannot delete old copies of the native library in " + copy.getParent() + ": " + e;
            System.getLogger("quorate.jni").log(Level.WARNING, message);
        }
    }

    /** Deletes the copies of killed JVMs. A live JVM that is mistaken for dead only loses the sharing. */
    private static void deleteOrphans(Path copy) throws IOException {
        try (DirectoryStream<Path> files = Files.newDirectoryStream(copy.getParent())) {
            for (Path file : files) {
                Matcher name = KEPT.matcher(file.getFileName().toString());
                if (name.matches() && !isAlive(Long.parseLong(name.group(2)), name.group(1))) {
                    // Fails for another user's file, which that user's next JVM deletes.
                    file.toFile().delete();
                }
            }
        }
    }

    private static boolean isAlive(long pid, String identity) {
        return ProcessHandle.of(pid)
                .map(SharedCopy::identity)
                .filter(identity::equals)
                .isPresent();
    }

    /** Includes the start time, because a restarted container reuses its process IDs. */
    private static String identity(ProcessHandle process) {
        return process.pid() + "-"
                + process.info().startInstant().orElse(Instant.EPOCH).toEpochMilli();
    }

    private static String inode(Path file) throws IOException {
        BasicFileAttributes found = Files.readAttributes(file, BasicFileAttributes.class, LinkOption.NOFOLLOW_LINKS);
        return String.valueOf(found.fileKey());
    }
}
