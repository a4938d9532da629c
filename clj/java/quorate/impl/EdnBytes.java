package quorate.impl;

import clojure.lang.IFn;
import clojure.lang.LazilyPersistentVector;
import clojure.lang.PersistentHashSet;
import clojure.lang.PersistentList;
import clojure.lang.RT;
import clojure.lang.Symbol;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/**
 * Reads the common parts of EDN directly from bytes in UTF-8, with the same result as {@code clojure.edn}: nil,
 * booleans, whole numbers that fit a long, floating-point numbers, strings, ordinary keywords and symbols, single
 * letters and digits as chars, lists, vectors, maps, sets and tagged values. For everything else, including errors,
 * {@link #read} returns {@link #NOT_HERE}, and the caller must read the same bytes with {@code clojure.edn}. So only
 * that reader reports errors.
 */
public final class EdnBytes {
    /** The result of {@link #read} if {@code clojure.edn} must read the bytes. */
    public static final Object NOT_HERE = new Object();

    /** Collections nested deeper than this are left to {@code clojure.edn}, to limit the stack. */
    private static final int DEPTH_MAX = 256;
    /** The number of digits that always fit a long. */
    private static final int DIGITS_MAX = 18;
    /** The number of digits up to which the quotient of two doubles is rounded correctly. */
    private static final int EXACT_DIGITS = 15;

    /** What the next value belongs to. */
    private static final int TOP = 0, TAG = 1, VECTOR = 2, MAP = 3, LIST = 4, SET = 5;

    private static final long QUOTES = Words.all('"');
    private static final long BACKSLASHES = Words.all('\\');

    private static final double[] POWERS_OF_TEN = {
        1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12, 1e13, 1e14, 1e15
    };

    /** Thrown, without a stack trace, for anything that this reader does not support. */
    static final class Elsewhere extends RuntimeException {
        private static final long serialVersionUID = 1L;
        static final Elsewhere INSTANCE = new Elsewhere();

        private Elsewhere() {
            super(null, null, false, false);
        }
    }

    private final byte[] bytes;
    private final int end;
    private final IFn tagged;
    private int next;

    private EdnBytes(byte[] bytes, int from, int to, IFn tagged) {
        this.bytes = bytes;
        this.next = from;
        this.end = to;
        this.tagged = tagged;
    }

    /**
     * The only value in {@code bytes} between {@code from} and {@code to}, or {@link #NOT_HERE}. {@code tagged} is
     * called with a tag, a symbol, and its form, and returns the value.
     */
    public static Object read(byte[] bytes, int from, int to, IFn tagged) {
        try {
            EdnBytes reader = new EdnBytes(bytes, from, to, tagged);
            Object value = reader.value();
            reader.skipSpace();
            return reader.next == to ? value : NOT_HERE;
        } catch (Exception | AssertionError e) {
            // clojure.edn will report the error.
            return NOT_HERE;
        }
    }

    private void skipSpace() {
        while (next < end && bytes[next] >= 0 && Tokens.KIND[bytes[next]] == Tokens.SPACE) {
            next++;
        }
    }

    /**
     * The next value. A loop, because the JIT compiler inlines a recursive parser into itself, which takes it seconds,
     * and until then entries are read at a fraction of the speed.
     */
    private Object value() {
        // The elements of all open collections; those of the innermost one start at `base`.
        Object[] stack = new Object[16];
        int held = 0;
        int base = 0;
        int kind = TOP;
        // The `base` and `kind` of each enclosing collection.
        long[] outer = new long[4];
        int depth = 0;
        while (next < end) {
            byte c = bytes[next];
            Object item;
            if (c == ':' || Tokens.is(c, Tokens.FIRST)) {
                item = token();
            } else if (Tokens.is(c, Tokens.SPACE)) {
                next++;
                continue;
            } else if (c == '"') {
                item = string();
            } else if (c == '{' || c == '[' || c == '(' || c == '#') {
                if (depth == outer.length) {
                    outer = deeper(outer);
                }
                outer[depth++] = (long) base << Integer.SIZE | kind;
                base = held;
                kind = open(c);
                continue;
            } else if (Tokens.is(c, Tokens.CLOSING)) {
                item = close(c, kind, Arrays.copyOfRange(stack, base, held));
                held = base;
                kind = (int) outer[--depth];
                base = (int) (outer[depth] >> Integer.SIZE);
            } else {
                item = c == '\\' ? character() : number();
            }
            // A tagged value is a collection of two, the tag and its form, without a closing bracket.
            while (kind == TAG && held > base) {
                item = tagged(stack[--held], item);
                kind = (int) outer[--depth];
                base = (int) (outer[depth] >> Integer.SIZE);
            }
            if (kind == TOP) {
                return item;
            }
            if (held == stack.length) {
                stack = Arrays.copyOf(stack, 2 * held);
            }
            stack[held++] = item;
            if (next < end && bytes[next] == ' ') {
                next++;
            }
        }
        throw Elsewhere.INSTANCE;
    }

    private static long[] deeper(long[] outer) {
        if (outer.length >= DEPTH_MAX) {
            throw Elsewhere.INSTANCE;
        }
        return Arrays.copyOf(outer, 2 * outer.length);
    }

    /** Consumes the opening that starts with {@code c}; returns its kind. */
    private int open(byte c) {
        next++;
        if (c != '#') {
            return c == '{' ? MAP : c == '[' ? VECTOR : LIST;
        }
        if (next < end && bytes[next] == '{') {
            next++;
            return SET;
        }
        if (next < end && Tokens.is(bytes[next], Tokens.LETTER)) {
            return TAG;
        }
        throw Elsewhere.INSTANCE;
    }

    /** Consumes the bracket {@code c}, which must match {@code kind}; returns the collection. */
    private Object close(byte c, int kind, Object[] items) {
        next++;
        if (kind == MAP && c == '}' && (items.length & 1) == 0) {
            return RT.map(items);
        }
        if (kind == VECTOR && c == ']') {
            return LazilyPersistentVector.createOwning(items);
        }
        if (kind == SET && c == '}') {
            return PersistentHashSet.createWithCheck(Arrays.asList(items));
        }
        if (kind == LIST && c == ')') {
            return items.length == 0 ? PersistentList.EMPTY : PersistentList.create(Arrays.asList(items));
        }
        throw Elsewhere.INSTANCE;
    }

    private Object tagged(Object tag, Object form) {
        if (!(tag instanceof Symbol)) {
            throw Elsewhere.INSTANCE;
        }
        return tagged.invoke(tag, form);
    }

    private Object character() {
        byte c = next + 1 < end ? bytes[next + 1] : -1;
        if (c < 0 || (Tokens.KIND[c] & (Tokens.LETTER | Tokens.DIGIT)) == 0) {
            throw Elsewhere.INSTANCE;
        }
        next += 2;
        endOfToken();
        return (char) c;
    }

    /** Checks that the token ends here. */
    private void endOfToken() {
        if (next < end && (bytes[next] < 0 || (Tokens.KIND[bytes[next]] & (Tokens.SPACE | Tokens.CLOSING)) == 0)) {
            throw Elsewhere.INSTANCE;
        }
    }

    // ------------------------------------------------------------------------------------------------- strings

    private String string() {
        int start = next + 1;
        int i = start;
        long seen = 0;
        for (; i <= end - Words.SIZE; i += Words.SIZE) {
            long word = Words.get(bytes, i);
            long marks = Words.same(word, QUOTES) | Words.same(word, BACKSLASHES);
            if (marks != 0) {
                seen |= Words.head(word, marks);
                return string(start, i + Words.before(marks), (seen & Words.HIGH) != 0);
            }
            seen |= word;
        }
        for (; i < end; i++) {
            byte c = bytes[i];
            if (c == '"' || c == '\\') {
                return string(start, i, (seen & Words.HIGH) != 0);
            }
            seen |= c;
        }
        throw Elsewhere.INSTANCE;
    }

    /** The string from {@code start}, with the first quote or backslash at {@code at}. */
    private String string(int start, int at, boolean wide) {
        if (bytes[at] == '\\') {
            return escaped(start, at);
        }
        next = at + 1;
        return text(start, at, wide);
    }

    @SuppressWarnings("deprecation") // That constructor is exact for ASCII, and small enough to be inlined.
    private String text(int from, int to, boolean wide) {
        if (!wide) {
            return new String(bytes, 0, from, to - from);
        }
        String text = new String(bytes, from, to - from, StandardCharsets.UTF_8);
        if (text.indexOf('\ufffd') >= 0) {
            // Possibly invalid UTF-8, in which the number of replacement characters depends on the following bytes.
            throw Elsewhere.INSTANCE;
        }
        return text;
    }

    /** The string from {@code start}, with the first backslash at {@code at}. */
    private String escaped(int start, int at) {
        StringBuilder out = new StringBuilder(2 * (at - start) + 16);
        int from = start;
        for (int i = at; i < end; i++) {
            byte c = bytes[i];
            if (c == '"') {
                next = i + 1;
                return out.append(text(from, i, true)).toString();
            }
            if (c == '\\') {
                out.append(text(from, i, true));
                i++;
                out.append(meant(i < end ? bytes[i] : 0));
                from = i + 1;
            }
        }
        throw Elsewhere.INSTANCE;
    }

    private static char meant(byte c) {
        switch (c) {
            case '"':
                return '"';
            case '\\':
                return '\\';
            case 'n':
                return '\n';
            case 't':
                return '\t';
            case 'r':
                return '\r';
            default:
                throw Elsewhere.INSTANCE;
        }
    }

    // ------------------------------------------------------------------------------------------------- numbers

    private Object number() {
        int start = next;
        boolean negative = bytes[next] == '-';
        if (negative) {
            next++;
        }
        int first = next;
        long n = digits(0);
        int whole = next - first;
        byte c = next < end ? bytes[next] : (byte) ' ';
        if (whole == 0) {
            throw Elsewhere.INSTANCE;       // A symbol, such as `-`.
        }
        if (c == '.' || c == 'e' || c == 'E') {
            return floating(start, negative, n, whole);
        }
        endOfToken();
        if (whole > DIGITS_MAX || (whole > 1 && bytes[first] == '0')) {
            throw Elsewhere.INSTANCE;       // A big or an octal number.
        }
        return negative ? -n : n;
    }

    /** Appends the digits from here on to {@code n}; overflows beyond {@link #DIGITS_MAX}. */
    private long digits(long n) {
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

    private Object floating(int start, boolean negative, long n, int whole) {
        int fraction = 0;
        if (bytes[next] == '.') {
            int from = ++next;
            n = digits(n);
            fraction = next - from;
        }
        boolean exact = whole + fraction <= EXACT_DIGITS;
        if (next < end && (bytes[next] == 'e' || bytes[next] == 'E')) {
            exact = false;
            exponent();
        }
        endOfToken();
        if (exact) {
            double d = n / POWERS_OF_TEN[fraction];
            return negative ? -d : d;
        }
        return Double.parseDouble(new String(bytes, start, next - start, StandardCharsets.ISO_8859_1));
    }

    private void exponent() {
        next++;
        if (next < end && (bytes[next] == '-' || bytes[next] == '+')) {
            next++;
        }
        int from = next;
        digits(0);
        if (next == from) {
            throw Elsewhere.INSTANCE;
        }
    }

    // -------------------------------------------------------------------------------------------------- tokens

    /** nil, true, false, or a keyword or symbol of ordinary characters. */
    private Object token() {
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
            if (bytes[at] < 0) {
                throw Elsewhere.INSTANCE;
            }
            word |= (long) bytes[at] << shift;
            shift += Byte.SIZE;
            if (shift == Long.SIZE) {
                hash = Tokens.hash(hash, word);
                word = 0;
                shift = 0;
            }
        }
        return token(at, Tokens.hash(hash, word));
    }

    /** The token from here up to {@code to}. */
    private Object token(int to, long hash) {
        int from = next;
        next = to;
        return Tokens.find(bytes, from, to, hash);
    }
}
