package quorate.impl;

/** A function in {@code :writers} that has a more exact form for the snapshots that keep types. */
public interface TypedWriter {
    /** Returns {@code [tag form]}, like the function itself. */
    Object writeTyped(Object value);
}
