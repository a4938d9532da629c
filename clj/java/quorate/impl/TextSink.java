package quorate.impl;

import clojure.lang.Keyword;
import java.io.IOException;
import java.io.OutputStream;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * A buffer for EDN text in UTF-8: an array that grows, or, if there is a stream, one that is flushed to it. For use by
 * one thread.
 */
public class TextSink {
    /** How many keywords are cached with their text. */
    private static final int KNOWN = 1024;
    /** Longest text that is cached, in bytes. */
    private static final int KNOWN_BYTES_MAX = 64;
    /** Longer texts are not copied to an intermediate array. */
    private static final int WHOLE_MAX = 1 << 20;

    private static final long QUOTES = Words.all('"');
    private static final long BACKSLASHES = Words.all('\\');
    private static final long QUESTION_MARKS = Words.all('?');

    /** A keyword and its text. Immutable after publication, so threads can share the table without a lock. */
    private static final class Known {
        final Keyword keyword;
        final byte[] text;
        /** The first word of the text, padded with zeros. */
        final long head;

        Known(Keyword keyword, byte[] text) {
            this.keyword = keyword;
            this.text = text;
            this.head = Words.get(Arrays.copyOf(text, Words.SIZE), 0);
        }
    }

    private static final Known[] KEYWORDS = new Known[KNOWN];

    private byte[] bytes;
    private int length;

    /** An empty buffer that uses the array {@code room} until it is full. */
    TextSink(byte[] room) {
        bytes = room;
    }

    /** The current array. */
    final byte[] array() {
        return bytes;
    }

    /** The number of bytes in the buffer. */
    public int length() {
        return length;
    }

    /** A copy of the content. */
    public byte[] toBytes() {
        return Arrays.copyOf(bytes, length);
    }

    /** Writes the content to {@code out} and clears the buffer. */
    public void spill(OutputStream out) throws IOException {
        out.write(bytes, 0, length);
        length = 0;
    }

    private void room(int more) {
        if (bytes.length - length < more) {
            grow(more);
        }
    }

    private void grow(int more) {
        bytes = Arrays.copyOf(bytes, Math.max(Math.addExact(length, more), Math.min(2 * bytes.length, 1 << 30)));
    }

    /** Appends one byte unchanged. */
    public TextSink raw(int b) {
        room(1);
        bytes[length++] = (byte) b;
        return this;
    }

    /** Appends a char that is not a surrogate. */
    public TextSink append(char c) {
        room(3);
        put(c);
        return this;
    }

    /** Appends a text; half a surrogate pair becomes a question mark. */
    public TextSink append(String text) {
        int n = text.length();
        room(n);
        for (int i = 0; i < n; i++) {
            char c = text.charAt(i);
            if (c >= 0x80) {
                return wide(text, i);
            }
            bytes[length++] = (byte) c;
        }
        return this;
    }

    private TextSink wide(String text, int from) {
        return append(text.substring(from).getBytes(StandardCharsets.UTF_8));
    }

    private TextSink append(byte[] text) {
        room(text.length);
        System.arraycopy(text, 0, bytes, length, text.length);
        length += text.length;
        return this;
    }

    /** Appends a number in decimal. */
    public TextSink append(long n) {
        if (n == Long.MIN_VALUE) {
            return append(Long.toString(n));
        }
        room(20);
        if (n < 0) {
            bytes[length++] = '-';
            n = -n;
        }
        return digits(n, Decimals.digits(n));
    }

    /** Appends {@code n}, which must not be negative, with {@code count} digits, which must suffice. */
    final TextSink padded(long n, int count) {
        room(count);
        return digits(n, count);
    }

    /** The same, without checking the capacity. */
    private TextSink digits(long n, int count) {
        int at = length + count;
        length = at;
        for (; count > 1; count -= 2) {
            long rest = n / 100;
            int pair = (int) (n - 100 * rest);
            bytes[--at] = (byte) ('0' + pair % 10);
            bytes[--at] = (byte) ('0' + pair / 10);
            n = rest;
        }
        if (count == 1) {
            bytes[--at] = (byte) ('0' + n);
        }
        return this;
    }

    /** Appends a number in the format of {@link Double#toString}. */
    public TextSink append(double d) {
        long millionths = Decimals.millionths(d);
        if (millionths == 0) {
            return append(Double.toString(d));
        }
        room(24);
        if (d < 0) {
            bytes[length++] = '-';
        }
        append(millionths / Decimals.MILLION);
        bytes[length++] = '.';
        long fraction = millionths % Decimals.MILLION;
        int count = 6;
        while (count > 1 && fraction % 10 == 0) {
            fraction /= 10;
            count--;
        }
        return digits(fraction, count);
    }

    /**
     * Appends a text in quotes. Only quotes, backslashes and lone surrogates, which UTF-8 cannot represent, need
     * escaping.
     */
    public TextSink quoted(String text) {
        int n = text.length();
        if (n >= Words.SIZE && n <= WHOLE_MAX) {
            byte[] utf8 = text.getBytes(StandardCharsets.UTF_8);
            if (isPlain(text, utf8)) {
                return raw('"').append(utf8).raw('"');
            }
        }
        return charByChar(text);
    }

    /** True if nothing in {@code text}, whose bytes are {@code utf8}, needs escaping. */
    private static boolean isPlain(String text, byte[] utf8) {
        long escaped = 0;
        long questions = 0;
        int last = utf8.length - Words.SIZE;
        for (int i = 0; i < utf8.length; i += Words.SIZE) {
            long word = Words.get(utf8, Math.min(i, last));
            escaped |= Words.same(word, QUOTES) | Words.same(word, BACKSLASHES);
            questions |= Words.same(word, QUESTION_MARKS);
        }
        // The JDK writes a lone surrogate as a question mark.
        return escaped == 0 && (questions == 0 || text.chars().noneMatch(c -> Character.isSurrogate((char) c)));
    }

    private TextSink charByChar(String text) {
        int n = text.length();
        room(n + 2);
        bytes[length++] = '"';
        for (int i = 0; i < n; i++) {
            char c = text.charAt(i);
            if (c < 0x80 && c != '"' && c != '\\') {
                if (length == bytes.length) {
                    room(n - i + 1);
                }
                bytes[length++] = (byte) c;
            } else if (c == '"' || c == '\\') {
                room(2);
                bytes[length++] = '\\';
                bytes[length++] = (byte) c;
            } else if (!Character.isSurrogate(c)) {
                room(3);
                put(c);
            } else if (Character.isHighSurrogate(c) && i + 1 < n && Character.isLowSurrogate(text.charAt(i + 1))) {
                pair(Character.toCodePoint(c, text.charAt(++i)));
            } else {
                append(String.format("\\u%04x", (int) c));
            }
        }
        return raw('"');
    }

    private void put(char c) {
        if (c < 0x80) {
            bytes[length++] = (byte) c;
        } else if (c < 0x800) {
            bytes[length++] = (byte) (0xc0 | c >> 6);
            bytes[length++] = (byte) (0x80 | c & 0x3f);
        } else {
            bytes[length++] = (byte) (0xe0 | c >> 12);
            bytes[length++] = (byte) (0x80 | c >> 6 & 0x3f);
            bytes[length++] = (byte) (0x80 | c & 0x3f);
        }
    }

    private void pair(int point) {
        room(4);
        bytes[length++] = (byte) (0xf0 | point >> 18);
        bytes[length++] = (byte) (0x80 | point >> 12 & 0x3f);
        bytes[length++] = (byte) (0x80 | point >> 6 & 0x3f);
        bytes[length++] = (byte) (0x80 | point & 0x3f);
    }

    /** Appends {@code keyword} if it is cached by {@link #remember}; returns false if it must be checked first. */
    public boolean appendKnown(Keyword keyword) {
        Known known = KEYWORDS[keyword.hasheq() & (KNOWN - 1)];
        if (known == null || known.keyword != keyword) {
            return false;
        }
        if (known.text.length <= Words.SIZE) {
            room(Words.SIZE);
            Words.put(bytes, length, known.head);
            length += known.text.length;
        } else {
            append(known.text);
        }
        return true;
    }

    /** Appends {@code keyword}, which was found readable, and caches it. */
    public TextSink remember(Keyword keyword) {
        byte[] text = keyword.toString().getBytes(StandardCharsets.UTF_8);
        if (text.length <= KNOWN_BYTES_MAX) {
            KEYWORDS[keyword.hasheq() & (KNOWN - 1)] = new Known(keyword, text);
        }
        return append(text);
    }
}
