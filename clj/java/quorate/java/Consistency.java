package quorate.java;

import clojure.lang.IPersistentMap;
import java.util.Locale;

/** The consistency level of a read, or of a transaction that writes nothing. */
public enum Consistency {
    /** Sees every write that completed earlier, on any server. Requires a round trip to the leader. */
    LINEARIZABLE,
    /**
     * Linearizable as long as clock drift stays within the documented bound. Relies on the leader's lease instead of a
     * quorum.
     */
    LEASE,
    /** Reads the local replica, which may be stale. */
    LOCAL;

    private final IPersistentMap options = Clj.map("consistency", Clj.key(name().toLowerCase(Locale.ROOT)));

    /** The options of a read. */
    IPersistentMap options() {
        return this == LINEARIZABLE ? null : options;
    }

    /** The options of a transaction, whose default the store may have changed. */
    IPersistentMap explicitOptions() {
        return options;
    }
}
