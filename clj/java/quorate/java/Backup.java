package quorate.java;

import clojure.lang.IFn;
import java.nio.file.Path;
import java.util.List;

/**
 * A completed {@link Cluster#backup(Path) backup}. The static methods need no running server.
 *
 * @param index the last log index that it includes
 * @param bytes its size
 */
public record Backup(long index, long bytes) {
    private static final IFn RESTORE = Clj.function("quorate.backup", "restore!");
    private static final IFn VERIFY = Clj.function("quorate.backup", "verify");

    /**
     * Restores a backup. The next server opened in the directory bootstraps a new cluster, which the others
     * {@link ServerOptions#join join} with empty directories.
     *
     * @param file the backup
     * @param directory must not contain data
     * @throws QuorateException with the reason {@code CORRUPT} if the backup is damaged
     */
    public static void restore(Path file, Path directory) {
        Args.given(file, "file");
        Args.given(directory, "directory");
        Clj.call(() -> RESTORE.invoke(file.toFile(), directory.toFile()));
    }

    /**
     * Checks for damage without modifying anything.
     *
     * @param path a backup, or the data directory of a stopped server
     * @return a description of each problem; empty if all is intact
     */
    public static List<String> verify(Path path) {
        Args.given(path, "path");
        List<?> parts = (List<?>) Clj.call(() -> VERIFY.invoke(path.toFile()));
        return parts.stream()
                .filter(part -> !Clj.truth(part, "ok?"))
                .map(part -> Clj.text(part, "part") + ": " + Clj.text(part, "found"))
                .toList();
    }
}
