package quorate.impl;

import java.lang.invoke.MethodHandles;
import java.lang.invoke.VarHandle;
import java.nio.ByteOrder;

/**
 * Processes eight bytes of text at a time, as one long; the first byte is the lowest. Searches mark the matching bytes
 * by their highest bit. The lowest mark is always correct; marks directly after it may be wrong.
 */
final class Words {
    /** Bytes in a word. */
    static final int SIZE = 8;
    /** The highest bit of each byte: set where a character is not ASCII. */
    static final long HIGH = 0x8080808080808080L;

    private static final VarHandle LONG = MethodHandles.byteArrayViewVarHandle(long[].class, ByteOrder.LITTLE_ENDIAN);
    private static final long ONES = 0x0101010101010101L;

    private Words() {
    }

    /** Reads the eight bytes at {@code at}. */
    static long get(byte[] bytes, int at) {
        return (long) LONG.get(bytes, at);
    }

    /** Writes eight bytes at {@code at}. */
    static void put(byte[] bytes, int at, long word) {
        LONG.set(bytes, at, word);
    }

    /** A word in which each byte is {@code c}. */
    static long all(int c) {
        return c * ONES;
    }

    /** Marks the bytes of {@code word} that equal those of {@code other}, by position. */
    static long same(long word, long other) {
        long difference = word ^ other;
        return (difference - ONES) & ~difference & HIGH;
    }

    /** The number of bytes before the first marked one. */
    static int before(long marks) {
        return Long.numberOfTrailingZeros(marks) >>> 3;
    }

    /** {@code word} with zeros from the first marked byte on. */
    static long head(long word, long marks) {
        return word & (((marks & -marks) >>> 7) - 1);
    }
}
