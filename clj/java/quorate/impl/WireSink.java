package quorate.impl;

import java.util.Arrays;

/** The growing bytes of a request to the engine, for one thread. A ByteArrayOutputStream would take its lock for each byte of a number. */
public final class WireSink {
    /** The first size, and what is left after an array was appended: a few numbers usually follow. */
    private static final int SPARE_BYTES = 64;

    private byte[] bytes = new byte[SPARE_BYTES];
    private int length;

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

    /** A copy of them. */
    public byte[] toBytes() {
        return Arrays.copyOf(bytes, length);
    }

    private void makeRoom(int more) {
        if (bytes.length - length < more) {
            bytes = Arrays.copyOf(bytes, Math.max(2 * bytes.length, Math.addExact(length + SPARE_BYTES, more)));
        }
    }
}
