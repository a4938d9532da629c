package quorate.impl.data;

import clojure.lang.IDeref;
import clojure.lang.IPersistentMap;
import clojure.lang.PersistentHashMap;

/**
 * The read set of a function: individual entries, or the whole structure. Threads that the function starts may add to
 * it, until {@link #close}.
 */
public final class Notes {
    private final IPersistentMap own;
    private IPersistentMap read = PersistentHashMap.EMPTY;
    private IPersistentMap readOwn = PersistentHashMap.EMPTY;
    private boolean whole;
    private volatile boolean closed;
    private volatile IDeref base;

    /** Creates an empty read set that ignores the keys of {@code own}, which the same command has already written. */
    public Notes(IPersistentMap own) {
        this.own = own;
    }

    /** The entry {@code key} was looked up, and {@code cell} was found; null if it does not exist. */
    public void entry(Object key, Cell cell) {
        if (!closed) {
            synchronized (this) {
                if (own.containsKey(key)) {
                    readOwn = readOwn.assoc(key, cell);
                } else {
                    read = read.assoc(key, cell);
                }
            }
        }
    }

    /** Something was read that depends on all entries. */
    public void whole() {
        if (!closed) {
            synchronized (this) {
                whole = true;
            }
        }
    }

    /** The entries read so far: from keys to cells, or null. */
    public synchronized IPersistentMap read() {
        return read;
    }

    /** Like {@link #read}, including the entries that the same command has written. */
    public synchronized IPersistentMap seen() {
        return (IPersistentMap) read.cons(readOwn);
    }

    /** Whether all entries were read. */
    public synchronized boolean isWhole() {
        return whole;
    }

    /** The entries that the same command had written before the function began. */
    public IPersistentMap own() {
        return own;
    }

    /**
     * Replaces the cells that the function began with. {@code cells} must yield the same for every entry that it has
     * read, so that nobody sees a value change.
     */
    public void rebase(IDeref cells) {
        base = cells;
    }

    /** Whether {@link #rebase} has been called. */
    boolean isRebased() {
        return base != null;
    }

    /** The cells given to {@link #rebase}. */
    IPersistentMap base() {
        return (IPersistentMap) base.deref();
    }

    /** Stops recording. */
    public void close() {
        closed = true;
    }
}
