package quorate.impl.data;

import clojure.lang.IFn;

/** An entry's lazily decoded value and the revision of its last change. */
public class Cell {
    /** Null for a value that this process has written. */
    private final IFn decode;
    /** Null once the value is decoded. */
    private volatile byte[] bytes;
    private Object value;
    private volatile long revision;

    /** An entry as the store sent it; {@code decode} makes its value from {@code bytes}. */
    public Cell(long revision, byte[] bytes, IFn decode) {
        this.revision = revision;
        this.bytes = bytes;
        this.decode = decode;
    }

    Cell(Object value) {
        this.value = value;
        this.decode = null;
    }

    /** The value. Throws what the user's readers throw. */
    public final Object value() {
        if (bytes != null) {
            synchronized (this) {
                byte[] encoded = bytes;
                if (encoded != null) {
                    value = decode.invoke(encoded);
                    bytes = null;
                }
            }
        }
        return value;
    }

    /** The revision of the last change; 0 until the store has acknowledged it. */
    public final long revision() {
        return revision;
    }

    final void writtenAt(long at) {
        revision = at;
    }
}
