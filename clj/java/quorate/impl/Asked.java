package quorate.impl;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Deque;
import java.util.List;

/**
 * Whether the program has asked for the failure of a write in a {@link Scope}, or of a stage that joins several
 * futures. Asking for the failure of such a stage asks for theirs.
 */
final class Asked {
    private volatile boolean set;
    private List<Asked> joined = List.of();

    boolean isSet() {
        return set;
    }

    /** Makes {@link #set} include {@code other}, which may be null, even if it has already been called. */
    void include(Asked other) {
        if (other == null) {
            return;
        }
        synchronized (this) {
            if (!set) {
                joined = new ArrayList<>(joined);
                joined.add(other);
                return;
            }
        }
        other.set();
    }

    /** Does not recurse, because a loop of {@code thenCompose} can be of any length. */
    void set() {
        Deque<Asked> left = new ArrayDeque<>(List.of(this));
        while (!left.isEmpty()) {
            left.addAll(left.remove().setAlone());
        }
    }

    private synchronized List<Asked> setAlone() {
        List<Asked> others = joined;
        joined = List.of();
        set = true;
        return others;
    }
}
