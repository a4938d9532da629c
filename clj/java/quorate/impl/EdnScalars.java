package quorate.impl;

import clojure.lang.BigInt;
import clojure.lang.Util;
import java.io.IOException;
import java.io.InputStream;
import java.math.BigDecimal;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * The input of {@link EdnBytes}, an array or a stream, and the parsers of its scalars. They handle the common forms
 * within the buffer. A token that is unusual, or that the buffer cuts off, goes to {@code clojure.edn} on its own.
 */
abstract class EdnScalars {
    /** The number of digits that always fit a long. */
    private static final int DIGITS_MAX = 18;
    /** The number of digits up to which the quotient of two doubles is rounded correctly. */
    private static final int EXACT_DIGITS = 15;
    /** The largest array that every JVM allows. */
    private static final int BUFFER_BYTES_MAX = Integer.MAX_VALUE - 8;

    private static final long QUOTES = Words.all('"');
    private static final long BACKSLASHES = Words.all('\\');

    private static final double[] POWERS_OF_TEN = {
        1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15
    };

    byte[] bytes;
    int next;
    int end;
    /** The source of the bytes after {@link #end}; null if there are none. */
    private InputStream rest;
    /** How many bytes of the stream came before the buffer. */
    private long passed;

    EdnScalars(byte[] bytes, int from, int to, InputStream rest) {
        this.bytes = bytes;
        this.next = from;
        this.end = to;
        this.rest = rest;
    }

    /** The offset of the next byte in the stream. */
    final long position() {
        return passed + next;
    }

    /** Reads more of the stream, and moves the bytes from {@link #next} on to the front. False if there is no more. */
    final boolean fill() {
        if (rest == null) {
            return false;
        }
        int kept = end - next;
        if (kept == BUFFER_BYTES_MAX) {
            throw EdnBytes.Elsewhere.INSTANCE;
        }
        byte[] room = kept < bytes.length ? bytes : new byte[(int) Math.min(2L * kept, BUFFER_BYTES_MAX)];
        System.arraycopy(bytes, next, room, 0, kept);
        bytes = room;
        passed += next;
        next = 0;
        try {
            end = kept + rest.readNBytes(room, kept, room.length - kept);
        } catch (IOException e) {
            throw Util.sneakyThrow(e);
        }
        if (end < room.length) {
            rest = null;
        }
        return end > kept;
    }

    /** True if the input has a byte at {@code ahead} from the next one; that is then in the buffer. */
    final boolean has(int ahead) {
        while (ahead >= end - next) {
            if (!fill()) {
                return false;
            }
        }
        return true;
    }

    /** True if a token is known to end before {@code at}. */
    private boolean endsAt(int at) {
        return at < end ? Tokens.isEnd(bytes[at]) : rest == null;
    }

    /** Any scalar except a string. */
    final Object unusual() {
        // The first character after a backslash may be a bracket or a space.
        int length = bytes[next] == '\\' && has(1) ? 2 : 1;
        while (has(length) && !Tokens.isEnd(bytes[next + length])) {
            length++;
        }
        next += length;
        return Tokens.byClojure(bytes, next - length, next);
    }

    final Object character() {
        if (next + 1 < end && Tokens.is(bytes[next + 1], Tokens.LETTER | Tokens.DIGIT) && endsAt(next + 2)) {
            next += 2;
            return (char) bytes[next - 1];
        }
        return unusual();
    }

    // ------------------------------------------------------------------------------------------------- strings

    final Object string() {
        byte[] bytes = this.bytes;
        int i = next + 1;
        long seen = 0;
        for (; i <= end - Words.SIZE; i += Words.SIZE) {
            long word = Words.get(bytes, i);
            long marks = Words.same(word, QUOTES) | Words.same(word, BACKSLASHES);
            if (marks != 0) {
                seen |= Words.head(word, marks);
                return string(i + Words.before(marks), (seen & Words.HIGH) != 0);
            }
            seen |= word;
        }
        for (; i < end; i++) {
            byte c = bytes[i];
            if (c == '"' || c == '\\') {
                return string(i, (seen & Words.HIGH) != 0);
            }
            seen |= c;
        }
        return anyString(i - next);
    }

    /** The string whose first backslash, or else closing quote, is at {@code at}. */
    @SuppressWarnings("deprecation") // That constructor is exact for ASCII, and small enough to be inlined.
    private Object string(int at, boolean wide) {
        if (bytes[at] == '\\') {
            return anyString(at - next);
        }
        int start = next + 1;
        next = at + 1;
        return wide ? Tokens.decoded(bytes, start, at) : new String(bytes, 0, start, at - start);
    }

    /** A string that has neither a backslash nor its closing quote within its first {@code plain} bytes. */
    private Object anyString(int plain) {
        int length = plain;
        boolean escapes = false;
        while (true) {
            if (!has(length)) {
                throw EdnBytes.Elsewhere.INSTANCE;
            }
            byte c = bytes[next + length++];
            if (c == '"') {
                break;
            }
            if (c == '\\') {
                escapes = true;
                length++;
            }
        }
        int quote = next;
        next += length;
        return escapes ? unescaped(quote, next - 1) : Tokens.decoded(bytes, quote + 1, next - 1);
    }

    /** The string between the quotes at {@code open} and {@code close}. */
    private Object unescaped(int open, int close) {
        StringBuilder out = new StringBuilder(close - open);
        int from = open + 1;
        for (int i = from; i < close; i++) {
            if (bytes[i] == '\\') {
                out.append(Tokens.decoded(bytes, from, i));
                int known = "\"\\ntr".indexOf(bytes[++i]);
                if (known < 0) {
                    return Tokens.byClojure(bytes, open, close + 1);
                }
                out.append("\"\\\n\t\r".charAt(known));
                from = i + 1;
            }
        }
        return out.append(Tokens.decoded(bytes, from, close)).toString();
    }

    // ------------------------------------------------------------------------------------------------- numbers

    /** A number, or any other scalar that begins with neither a letter, a colon, a quote nor a backslash. */
    final Object number() {
        int start = next;
        boolean negative = bytes[next] == '-';
        if (negative) {
            next++;
        }
        int first = next;
        long n = digits(0);
        int whole = next - first;
        // Nineteen digits may not fit, but then they make a negative number. A leading zero means octal.
        boolean fits = whole > 0 && whole <= DIGITS_MAX + 1 && n >= 0 && (whole == 1 || bytes[first] != '0');
        if (fits && endsAt(next)) {
            return negative ? -n : n;
        }
        Object number = fits && next < end ? suffixed(start, n, whole) : null;
        if (number != null && endsAt(next)) {
            return number;
        }
        next = start;
        return unusual();
    }

    /** Appends the digits from here on to {@code n}; overflows beyond {@link #DIGITS_MAX}. */
    private long digits(long n) {
        byte[] bytes = this.bytes;
        int at = next;
        for (; at < end; at++) {
            int digit = bytes[at] - '0';
            if (digit < 0 || digit > 9) {
                break;
            }
            n = 10 * n + digit;
        }
        next = at;
        return n;
    }

    private boolean skip(char c) {
        boolean found = next < end && bytes[next] == c;
        if (found) {
            next++;
        }
        return found;
    }

    /** The number at {@code start}, whose {@code whole} digits make {@code n} and are not its end; null if unusual. */
    private Object suffixed(int start, long n, int whole) {
        boolean negative = bytes[start] == '-';
        if (skip('N')) {
            return BigInt.fromLong(negative ? -n : n);
        }
        int fraction = 0;
        if (skip('.')) {
            int from = next;
            n = digits(n);
            fraction = next - from;
        }
        boolean exponent = skip('e') || skip('E');
        if (exponent && !exponent()) {
            return null;
        }
        int length = next - start;
        if (skip('M')) {
            if (exponent) {
                return null;
            }
            return whole + fraction <= DIGITS_MAX
                    ? BigDecimal.valueOf(negative ? -n : n, fraction)
                    : new BigDecimal(ascii(start, length));
        }
        if (!exponent && whole + fraction <= EXACT_DIGITS) {
            double d = n / POWERS_OF_TEN[fraction];
            return negative ? -d : d;
        }
        return Double.parseDouble(ascii(start, length));
    }

    /** Consumes the sign and digits of an exponent; false if it has none. */
    private boolean exponent() {
        if (!skip('-')) {
            skip('+');
        }
        int from = next;
        digits(0);
        return next > from;
    }

    private String ascii(int start, int length) {
        return new String(bytes, start, length, StandardCharsets.ISO_8859_1);
    }

    // -------------------------------------------------------------------------------------------------- tokens

    /** nil, true, false, a keyword or a symbol. */
    final Object token() {
        // Most tokens end within one word, and need no loop.
        if (next <= end - Words.SIZE) {
            long word = Words.get(bytes, next);
            long marks = Tokens.ends(word);
            int to = next + Words.before(marks);
            if (marks != 0 && Tokens.isEnd(bytes[to])) {
                return token(to, Tokens.hash(0, Words.head(word, marks)));
            }
        }
        return longToken();
    }

    private Object longToken() {
        long hash = 0;
        int at = next;
        for (; at < end && at <= bytes.length - Words.SIZE; at += Words.SIZE) {
            long word = Words.get(bytes, at);
            long marks = Tokens.ends(word);
            if (marks != 0) {
                hash = Tokens.hash(hash, Words.head(word, marks));
                at += Words.before(marks);
                return at < end && Tokens.isEnd(bytes[at]) ? token(at, hash) : slowly();
            }
            hash = Tokens.hash(hash, word);
        }
        return slowly();
    }

    /** The same as {@link #token()}, byte by byte. */
    private Object slowly() {
        long hash = 0;
        long word = 0;
        int at = next;
        for (int shift = 0; at < end && !Tokens.isEnd(bytes[at]); at++) {
            word |= (bytes[at] & 0xffL) << shift;
            shift += Byte.SIZE;
            if (shift == Long.SIZE) {
                hash = Tokens.hash(hash, word);
                word = 0;
                shift = 0;
            }
        }
        return endsAt(at) ? token(at, Tokens.hash(hash, word)) : unusual();
    }

    /** The token from here up to {@code to}. */
    private Object token(int to, long hash) {
        int from = next;
        next = to;
        return Tokens.find(bytes, from, to, hash);
    }
}
