package quorate.impl;

import java.lang.invoke.VarHandle;

/**
 * A reducer's state with its index and machine version, as one value for other threads. It also serves as a seqlock
 * for a state that is changed in place: what was read from it counts only if it {@link #isIntact} afterwards.
 */
public final class StateView {
    /** The state itself. */
    public final Object state;
    /** The index of the last entry in it. */
    public final long index;
    /** The effective machine version. */
    public final long version;
    /** It has just been loaded from a snapshot. If that has another version, the engine reports it next. */
    public final boolean loaded;

    /** Ordered by fences, which unlike a volatile write cost the apply thread next to nothing. */
    private boolean left;

    /** A view that {@link #isIntact}. */
    public StateView(Object state, long index, long version, boolean loaded) {
        this.state = state;
        this.index = index;
        this.version = version;
        this.loaded = loaded;
    }

    /** Returns this view, which the apply thread is about to replace. Call it before user code gets the state. */
    public StateView leave() {
        left = true;
        VarHandle.storeStoreFence();
        return this;
    }

    /** Whether nothing can have changed the state in place before or during this thread's earlier reads of it. */
    public boolean isIntact() {
        VarHandle.acquireFence();
        return !left;
    }
}
