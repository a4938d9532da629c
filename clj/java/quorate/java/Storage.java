package quorate.java;

/** The storage engine of a {@link KvStore}. The servers of a cluster may use different ones. */
public enum Storage {
    /** A B-tree, and the default. */
    SLED,
    /** An LSM tree, which writes and restarts faster once a store is large. */
    FJALL
}
