package quorate.impl;

import clojure.lang.EdnReader;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.Symbol;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;

/** Finds and parses nil, true, false, keywords and symbols in EDN text. Caches tokens by their text. */
final class Tokens {
    /** Size of the cache, as a power of two. */
    private static final int KNOWN_BITS = 10;
    /** Longest text that is cached, in bytes. */
    private static final int KNOWN_BYTES_MAX = 64;

    static final byte SPACE = 1;
    static final byte CLOSING = 2;
    static final byte FIRST = 4;
    private static final byte LATER = 8;
    static final byte DIGIT = 16;
    static final byte LETTER = 32;
    private static final byte OPENING = 64;
    /** The classes of ASCII characters. */
    static final byte[] KIND = new byte[256];

    static {
        for (int c : new int[] {'\t', '\n', 0x0b, '\f', '\r', 0x1c, 0x1d, 0x1e, 0x1f, ' ', ','}) {
            KIND[c] = SPACE;
        }
        for (char c : ")]}".toCharArray()) {
            KIND[c] = CLOSING;
        }
        for (char c : "([{\"".toCharArray()) {
            KIND[c] = OPENING;
        }
        for (char c : "*!_?$%&=<>".toCharArray()) {
            KIND[c] = FIRST | LATER;
        }
        for (char c : "+-.'#".toCharArray()) {
            KIND[c] = LATER;
        }
        for (int i = 0; i < 26; i++) {
            KIND['a' + i] = KIND['A' + i] = FIRST | LATER | LETTER;
        }
        for (char c = '0'; c <= '9'; c++) {
            KIND[c] = LATER | DIGIT;
        }
    }

    /** A token and its text. Immutable after publication, so threads can share the table without a lock. */
    private static final class Known {
        final long hash;
        final byte[] text;
        final Object token;

        Known(long hash, byte[] text, Object token) {
            this.hash = hash;
            this.text = text;
            this.token = token;
        }
    }

    private static final Known[] TOKENS = new Known[1 << KNOWN_BITS];

    private Tokens() {
    }

    /**
     * Marks the bytes of {@code word} that may end a token: those up to the comma, brackets, and non-ASCII bytes. Some
     * of them, such as {@code +} and {@code !}, do not end one.
     */
    static long ends(long word) {
        long low = ~((word | Words.HIGH) - Words.all('-'));
        // Square brackets differ from curly ones by 0x20, so setting that bit moves both to the range 0x7b to 0x7e.
        long curly = (word | Words.all(0x20)) & ~Words.HIGH;
        long brackets = curly + Words.all(0x80 - 0x7b) & ~(curly + Words.all(0x80 - 0x7f));
        return (low | brackets | word) & Words.HIGH;
    }

    /** True if {@code c} is in one of the {@code classes}. */
    static boolean is(byte c, int classes) {
        return (KIND[c & 0xff] & classes) != 0;
    }

    /** True for a byte that ends a token. */
    static boolean isEnd(byte c) {
        return is(c, SPACE | CLOSING | OPENING);
    }

    /**
     * Adds the next word of a text to its hash. The hash is unique among texts of the same length of up to one word.
     */
    static long hash(long hash, long word) {
        return (hash + word) * 0x9e3779b97f4a7c15L;
    }

    /**
     * The token in {@code bytes} between {@code from} and {@code to}, which must be its whole text. {@code hash} is the
     * {@link #hash} of all its words; the last one has zero to seven bytes and is padded with zeros. Throws
     * {@link EdnBytes.Elsewhere}.
     */
    static Object find(byte[] bytes, int from, int to, long hash) {
        int length = to - from;
        int slot = (int) (hash >>> Long.SIZE - KNOWN_BITS);
        Known known = TOKENS[slot];
        if (known != null && known.hash == hash && known.text.length == length
            && (length <= Words.SIZE || Arrays.equals(known.text, 0, length, bytes, from, to))) {
            return known.token;
        }
        Object token = read(bytes, from, to);
        if (length <= KNOWN_BYTES_MAX) {
            TOKENS[slot] = new Known(hash, Arrays.copyOfRange(bytes, from, to), token);
        }
        return token;
    }

    private static Object read(byte[] bytes, int from, int to) {
        boolean keyword = bytes[from] == ':';
        int start = keyword ? from + 1 : from;
        int slash = -1;
        for (int i = start; i < to; i++) {
            if (bytes[i] == '/' && slash < 0) {
                slash = i;
            }
        }
        boolean namespaceIsOrdinary = slash < 0 || ordinary(bytes, start, slash);
        if (!namespaceIsOrdinary || !ordinary(bytes, slash < 0 ? start : slash + 1, to)) {
            return byClojure(bytes, from, to);
        }
        String text = new String(bytes, start, to - start, StandardCharsets.ISO_8859_1);
        if (keyword) {
            return Keyword.intern(Symbol.intern(text));
        }
        switch (text) {
            case "nil":
                return null;
            case "true":
                return Boolean.TRUE;
            case "false":
                return Boolean.FALSE;
            default:
                return Symbol.intern(text);
        }
    }

    /** True if a namespace or a name has only ordinary characters. */
    private static boolean ordinary(byte[] bytes, int from, int to) {
        if (from == to || !is(bytes[from], FIRST)) {
            return false;
        }
        for (int i = from + 1; i < to; i++) {
            if (!is(bytes[i], LATER)) {
                return false;
            }
        }
        return true;
    }

    /** What {@code clojure.edn} makes of these bytes. Throws {@link EdnBytes.Elsewhere} unless that is one value. */
    static Object byClojure(byte[] bytes, int from, int to) {
        TextReader in = new TextReader(decoded(bytes, from, to));
        Object value;
        try {
            value = EdnReader.read(in, true, null, false, PersistentArrayMap.EMPTY);
        } catch (RuntimeException | AssertionError invalid) {
            throw EdnBytes.Elsewhere.INSTANCE;
        }
        if (in.read() >= 0) {
            throw EdnBytes.Elsewhere.INSTANCE;
        }
        return value;
    }

    /**
     * These bytes as UTF-8. Throws {@link EdnBytes.Elsewhere} for invalid ones, where the number of replacement
     * characters depends on the bytes that follow.
     */
    static String decoded(byte[] bytes, int from, int to) {
        String text = new String(bytes, from, to - from, StandardCharsets.UTF_8);
        if (text.indexOf('\ufffd') >= 0) {
            byte[] again = text.getBytes(StandardCharsets.UTF_8);
            if (!Arrays.equals(again, 0, again.length, bytes, from, to)) {
                throw EdnBytes.Elsewhere.INSTANCE;
            }
        }
        return text;
    }
}
