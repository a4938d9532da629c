package quorate.java;

/**
 * A running split. See {@link KvStore#splitProgress}.
 *
 * @param partition the partition that is being split; 0 for an unpartitioned store
 * @param key the split key, shown like {@link Partition#from}
 * @param phase what the split is doing
 * @param copiedBytes the bytes copied so far
 * @param totalBytes an estimate of the bytes to copy
 * @param problem what is holding the split up, or null
 */
public record SplitProgress(int partition, String key, Phase phase, long copiedBytes, long totalBytes, String problem) {
    /** The phases of a split. */
    public enum Phase {
        /** The new partition is being created. */
        STARTING,
        /** Keys are being copied. */
        COPYING,
        /** Requests for the keys wait for the cutover. The split can no longer be cancelled. */
        SEALING,
        /** The new partition serves the keys, and the old one is deleting its copies. */
        PURGING,
        /** The split was cancelled or has failed, and its copies are being deleted. */
        CANCELLING
    }

    static SplitProgress of(Object split) {
        return new SplitProgress(
                (int) Clj.number(split, "partition"),
                Clj.text(split, "key"),
                Clj.constant(split, "phase", Phase.class),
                Clj.number(split, "copied-bytes"),
                Clj.number(split, "total-bytes"),
                Clj.text(split, "problem"));
    }
}
