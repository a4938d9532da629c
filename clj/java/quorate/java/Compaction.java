package quorate.java;

/**
 * A completed {@link KvStore#compact compaction}. The sizes include the server's store, snapshots and log.
 *
 * @param bytesBefore the disk usage at its start
 * @param bytesAfter the disk usage at its end
 */
public record Compaction(long bytesBefore, long bytesAfter) {
    static Compaction of(Object sizes) {
        return new Compaction(Clj.number(sizes, "bytes-before"), Clj.number(sizes, "bytes-after"));
    }
}
