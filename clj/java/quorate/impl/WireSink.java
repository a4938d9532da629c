package quorate.impl;

import java.util.Arrays;

/** The growing bytes of a request to the engine, for one thread. A ByteArrayOutputStream would take its lock for each byte of a number. */
public final class WireSink {
    /** The first size, and what is left after an array was appended: a few numbers usually follow. */
    private static final int SPARE_BYTES = 64;

    private byte[] bytes;
    private int length;

    /** An empty one. */
    public WireSink() {
        this(SPARE_BYTES);
    }

    /** An empty one with room for {@code expected} bytes. If just so many come, they are never copied. */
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
