package quorate.impl.data;

import clojure.lang.IFn;

/** A value that this process writes. */
public final class NewCell extends Cell {
    private final boolean fresh;
    private byte[] encoded;
    private Object expiry;

    /** The new {@code value} of an entry that is updated. */
    public NewCell(Object value) {
        this(value, false);
    }

    NewCell(Object value, boolean fresh) {
        super(value);
        this.fresh = fresh;
    }

    /** Whether the same update has removed the entry before, so that this is a new one. */
    public boolean isFresh() {
        return fresh;
    }

    /** Sets the expiry options of the write. */
    public synchronized void expires(Object options) {
        expiry = options;
    }

    /** The options given to {@link #expires}. */
    public synchronized Object expiry() {
        return expiry;
    }

    /** The value's bytes, made by {@code encode} the first time. */
    public synchronized byte[] encoded(IFn encode) {
        if (encoded == null) {
            encoded = (byte[]) encode.invoke(value());
        }
        return encoded;
    }

    /** The store has written the value at the revision {@code at}. */
    public synchronized void acknowledged(long at) {
        encoded = null;
        writtenAt(at);
    }
}
