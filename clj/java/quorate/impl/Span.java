package quorate.impl;

/**
 * A range of bytes in an array. The span of an entry that is being applied points into the bytes of a whole poll and is
 * reused for the next entry, so it must only be read during the call.
 */
public final class Span {
    private byte[] bytes;
    private int from;
    private int to;

    /** The bytes from {@code from} up to {@code to}. */
    public Span(byte[] bytes, int from, int to) {
        move(bytes, from, to);
    }

    void move(byte[] newBytes, int newFrom, int newTo) {
        bytes = newBytes;
        from = newFrom;
        to = newTo;
    }

    /** The array. */
    public byte[] bytes() {
        return bytes;
    }

    /** The start of the range. */
    public int from() {
        return from;
    }

    /** The end of the range, exclusive. */
    public int to() {
        return to;
    }
}
