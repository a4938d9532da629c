package quorate.java;

import clojure.lang.IFn;
import clojure.lang.Keyword;
import java.util.Locale;

/** The outcome of a write that timed out. See {@link KvStore#outcome}. */
public enum Outcome {
    /** The write took effect. */
    APPLIED,
    /** The write will never take effect, so it is safe to retry. */
    NEVER,
    /** The outcome is not decided yet. */
    PENDING,
    /** The write is too old, came from another server, or predates this server's restart. */
    UNKNOWN;

    private static final IFn OUTCOME = Clj.function("quorate.raft", "outcome");

    /** Looks up the write that failed with {@code failure}. */
    static Outcome of(Object node, QuorateException failure) {
        if (failure.writeId() == null) {
            return UNKNOWN;
        }
        Keyword known = Clj.get(Clj.call(() -> OUTCOME.invoke(node, failure.writeId())), "outcome");
        return valueOf(known.getName().toUpperCase(Locale.ROOT));
    }
}
