package quorate.impl.data;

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

    /** Stops recording. */
    public void close() {
        closed = true;
    }
}
