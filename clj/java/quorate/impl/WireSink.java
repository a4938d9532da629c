package quorate.impl;

import java.util.Arrays;

/** A growable request buffer for one thread. Unlike ByteArrayOutputStream, it takes no lock. */
public final class WireSink {
    /** The initial capacity, and the headroom after appending an array, which a few numbers usually follow. */
    private static final int SPARE_BYTES = 64;

    private byte[] bytes;
    private int length;

    /** Creates an empty buffer. */
    public WireSink() {
        this(SPARE_BYTES);
    }

    /** Creates an empty buffer that needs no copy if exactly {@code expected} bytes are written. */
    public WireSink(int expected) {
        bytes = new byte[expected];
    }

    /** Appends the lowest {@code size} bytes of {@code n}, little-endian. Returns this. */
    public WireSink number(long n, int size) {
        makeRoom(size);
        for (int i = 0; i < size; i++) {
            bytes[length + i] = (byte) (n >>> (Byte.SIZE * i));
        }
        length += size;
        return this;
    }

    /** Appends {@code more}. Returns this. */
    public WireSink raw(byte[] more) {
        makeRoom(more.length);
        System.arraycopy(more, 0, bytes, length, more.length);
        length += more.length;
        return this;
    }

    /** The number of bytes so far. */
    public int length() {
        return length;
    }

    /** The bytes so far; appending more does not change them. */
    public byte[] toBytes() {
        return length == bytes.length ? bytes : Arrays.copyOf(bytes, length);
    }

    private void makeRoom(int more) {
        if (bytes.length - length < more) {
            bytes = Arrays.copyOf(bytes, Math.max(2 * bytes.length, Math.addExact(length + SPARE_BYTES, more)));
        }
    }
}
