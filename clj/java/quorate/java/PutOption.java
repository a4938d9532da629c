package quorate.java;

import java.time.Duration;

/** A condition or a lifetime of a write. */
public final class PutOption extends Option {
    private PutOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Only if the key does not exist.
     *
     * @return the option
     */
    public static PutOption ifAbsent() {
        return new PutOption("ifAbsent", "if-absent?", true);
    }

    /**
     * Only if the key exists.
     *
     * @return the option
     */
    public static PutOption ifExists() {
        return new PutOption("ifExists", "if-exists?", true);
    }

    /**
     * Only if nobody has written the key since.
     *
     * @param revision that of the {@link Entry} that was read
     * @return the option
     */
    public static PutOption ifRevision(long revision) {
        return new PutOption("ifRevision", "if-revision", Args.revision(revision));
    }

    /**
     * Only while this program holds a lock; otherwise the write fails with {@link QuorateException.Reason#LOST}.
     *
     * @param grant the lock, see {@link KvStore#acquire}
     * @return the option
     */
    public static PutOption whileHeld(Grant grant) {
        Args.given(grant, "grant");
        return new PutOption("whileHeld", "while", grant.inner());
    }

    /**
     * The key ends so long after this write, or up to some seconds later.
     *
     * @param life more than zero
     * @return the option
     */
    public static PutOption expiresAfter(Duration life) {
        Args.given(life, "life");
        return new PutOption("expiresAfter", "ttl-ms", Args.positiveMillis(life));
    }

    /**
     * The key ends when this program closes its store, or has been dead for some seconds.
     *
     * @return the option
     */
    public static PutOption whileOpen() {
        return new PutOption("whileOpen", "while-alive?", true);
    }
}
