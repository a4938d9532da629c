package quorate.java;

import clojure.lang.IFn;
import java.io.IOException;
import java.io.InputStream;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import java.util.Set;

/**
 * A completed {@link Cluster#backup(Path) backup}. The static methods restore and recover; those without a
 * store argument need no running server.
 *
 * @param index the last log index that it includes
 * @param bytes its size
 */
public record Backup(long index, long bytes) {
    private static final IFn RESTORE = Clj.function("quorate.backup", "restore!");
    private static final IFn VERIFY = Clj.function("quorate.backup", "verify");
    private static final IFn TAKEN_AT = Clj.function("quorate.backup", "taken-at");
    private static final IFn DISPUTED = Clj.function("quorate.backup", "disputed?");
    private static final IFn RECOVER = Clj.function("quorate.backup", "recover!");
    private static final IFn SURVEY_PARTITION = Clj.function("quorate.backup", "survey-partition");
    private static final IFn RECOVER_PARTITION = Clj.function("quorate.backup", "recover-partition!");

    /**
     * A reachable replica of a partition.
     *
     * @param server the server that has it
     * @param term the term of its last log entry
     * @param lastEntry the index of that entry
     * @param keys how many keys it has; 0 if it is outdated
     * @param outdated whether an earlier recovery set it aside; it is then used only if its server is named
     */
    public record Survivor(String server, long term, long lastEntry, long keys, boolean outdated) {}

    /** A loss that a recovery refuses unless it is accepted. */
    public enum Loss {
        /**
         * The partitions that the survivor lacks. Each is unavailable until {@link Backup#recoverPartitionFrom} or
         * {@link Backup#resetPartition}.
         */
        MISSING_PARTITIONS,
        /** The keys moved by a split that the survivor partly missed. */
        MOVED_KEYS
    }

    /**
     * Restores a backup, with its named groups. The next server opened in the directory bootstraps a new cluster, which
     * the others {@link ServerOptions#join join} with empty directories.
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
     * Like {@link #restore}, from a stream, which is first copied to a temporary file on the directory's disk.
     *
     * @param in the backup; it is read to its end, and stays open
     * @param directory must not contain data
     * @throws IOException if the stream does, or the copy cannot be written
     */
    public static void restoreFrom(InputStream in, Path directory) throws IOException {
        Args.given(in, "in");
        Args.given(directory, "directory");
        Clj.call(() -> RESTORE.invoke(in, directory.toFile()));
    }

    /**
     * Tells when a backup was taken. It has every write that was acknowledged before then.
     *
     * @param file the backup; only its header is read
     * @return empty if the file does not record that, as before release 0.5.0
     * @throws IOException if the file cannot be read
     */
    public static Optional<Instant> takenAt(Path file) throws IOException {
        Args.given(file, "file");
        return Optional.ofNullable((Instant) Clj.call(() -> TAKEN_AT.invoke(file.toFile())));
    }

    /**
     * Tells whether a backup was taken while the members' states differed, and no majority showed which was right.
     *
     * @param file the backup; only its header is read
     * @return true if its state, that of the server that took it, may be wrong
     * @throws IOException if the file cannot be read
     */
    public static boolean isDisputed(Path file) throws IOException {
        Args.given(file, "file");
        return (Boolean) Clj.call(() -> DISPUTED.invoke(file.toFile()));
    }

    /**
     * Recovers from the permanent loss of a cluster's quorum. The next server opened in the directory bootstraps a new
     * cluster, as after {@link #restore}. Writes that the survivor lacks are lost, and a transaction across partitions
     * may remain applied in only some of them.
     *
     * @param directory the data directory of a stopped survivor
     * @throws QuorateException if that would cause a {@link Loss}; the message says how to avoid it
     */
    public static void recover(Path directory) {
        Args.given(directory, "directory");
        Clj.call(() -> RECOVER.invoke(directory.toFile()));
    }

    /**
     * Like {@link #recover(Path)}, but accepts the given losses.
     *
     * @param directory the data directory of a stopped survivor
     * @param accepted the losses to accept
     */
    public static void recover(Path directory, Set<Loss> accepted) {
        Args.given(directory, "directory");
        Args.given(accepted, "accepted");
        Clj.call(() -> RECOVER.invoke(directory.toFile(), Clj.map(
                "partial?", accepted.contains(Loss.MISSING_PARTITIONS),
                "lose-moved-keys?", accepted.contains(Loss.MOVED_KEYS))));
    }

    /**
     * Lists the reachable replicas of a partition.
     *
     * @param store a member of a cluster that has a quorum
     * @param partition its number
     * @return the replicas, best first
     */
    public static List<Survivor> survivors(KvStore store, int partition) {
        Object found = request(SURVEY_PARTITION, store, partition);
        return Clj.list(Clj.get(found, "survivors"), one -> new Survivor(Clj.text(one, "server"),
                Clj.number(one, "term"), Clj.number(one, "last-entry"), Clj.number(one, "keys"),
                Clj.truth(one, "outdated?")));
    }

    /**
     * Recovers a partition that has permanently lost its quorum from its best survivor, and waits for its new leader.
     * Acknowledged writes can be lost, and a transaction across partitions may remain applied in only some of them.
     *
     * @param store a member of a cluster that has a quorum
     * @param partition its number
     * @throws QuorateException if the partition has a leader, or no survivor
     */
    public static void recoverPartition(KvStore store, int partition) {
        request(RECOVER_PARTITION, store, partition);
    }

    /**
     * Like {@link #recoverPartition(KvStore, int)}, from a chosen survivor.
     *
     * @param store a member of a cluster that has a quorum
     * @param partition its number
     * @param server the survivor's server
     */
    public static void recoverPartition(KvStore store, int partition, String server) {
        Args.given(server, "server");
        request(RECOVER_PARTITION, store, partition, "server", server);
    }

    /**
     * Like {@link #recoverPartition(KvStore, int)}, with the partition's keys in a backup.
     *
     * @param store a voter of a cluster that has a quorum
     * @param partition its number
     * @param file a backup of this store, which may be older than the partition
     */
    public static void recoverPartitionFrom(KvStore store, int partition, Path file) {
        Args.given(file, "file");
        request(RECOVER_PARTITION, store, partition, "backup", file.toFile());
    }

    /**
     * Like {@link #recoverPartition(KvStore, int)}, but gives up all of the partition's keys.
     *
     * @param store a member of a cluster that has a quorum
     * @param partition its number
     */
    public static void resetPartition(KvStore store, int partition) {
        request(RECOVER_PARTITION, store, partition, "empty?", true);
    }

    private static Object request(IFn function, KvStore store, long partition, Object... options) {
        Args.given(store, "store");
        Transactions.outside("recovery");
        return Clj.call(() -> function.invoke(store.store, partition, Clj.map(options)));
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
