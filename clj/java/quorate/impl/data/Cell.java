package quorate.impl.data;

import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import clojure.lang.Util;

/** An entry's lazily decoded value and the revision of its last change. */
public class Cell {
    /** Null for a value that this process has written. */
    private final IFn decode;
    /** Null once the value is decoded. */
    private volatile byte[] bytes;
    /** Until then, the entry's name, for error messages. */
    private Object value;
    private volatile long revision;
    private final int size;

    /**
     * An entry as the store sent it, with its encoded {@code key}; {@code decode} makes its value from {@code name} and
     * {@code bytes}; see {@link Decoder}.
     */
    public Cell(long revision, byte[] key, Object name, byte[] bytes, IFn decode) {
        this.size = key.length + bytes.length;
        this.value = name;
        this.revision = revision;
        this.bytes = bytes;
        this.decode = decode;
    }

    Cell(Object value) {
        this.value = value;
        this.decode = null;
        this.size = 0;
    }

    /** The value. Throws an ex-info that names the key if it cannot be decoded. */
    public final Object value() {
        if (bytes != null) {
            synchronized (this) {
                byte[] encoded = bytes;
                if (encoded != null) {
                    value = decode.invoke(value, encoded);
                    bytes = null;
                }
            }
        }
        return value instanceof Decoder.Provisional provisional ? provisional.value() : value;
    }

    /** The value, or the result of calling {@code otherwise} with the failure if it cannot be decoded. */
    public final Object valueOr(IFn otherwise) {
        try {
            return value();
        } catch (ExceptionInfo undecodable) {
            return otherwise.invoke(undecodable);
        }
    }

    /** Whether the value equals {@code other}. An undecodable value equals nothing, so it can be replaced. */
    public final boolean holds(Object other) {
        Object decoded;
        try {
            decoded = value();
        } catch (ExceptionInfo undecodable) {
            return false;
        }
        return Util.equiv(other, decoded);
    }

    /** The revision of the last change; 0 until the store has acknowledged it. */
    public final long revision() {
        return revision;
    }

    /** The bytes of the encoded key and value; 0 for a value that this process has written. */
    public final int size() {
        return size;
    }

    final void writtenAt(long at) {
        revision = at;
    }
}
