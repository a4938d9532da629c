package quorate.impl;

import clojure.lang.IFn;
import clojure.lang.LazilyPersistentVector;
import clojure.lang.PersistentHashSet;
import clojure.lang.PersistentList;
import clojure.lang.RT;
import clojure.lang.Symbol;
import java.io.InputStream;
import java.util.Arrays;

/**
 * Reads EDN directly from bytes in UTF-8, with the same result as {@code clojure.edn}. It reads everything that
 * {@link EdnWriter} writes. For other syntax, such as comments, and for errors, {@link #read} returns
 * {@link #NOT_HERE}, and the caller must read the same bytes with {@code clojure.edn}. {@link EdnFile} extends it for
 * snapshots.
 */
public class EdnBytes extends EdnScalars {
    /** The result of {@link #read} if {@code clojure.edn} must read the bytes. */
    public static final Object NOT_HERE = new Object();

    /** What the next value belongs to. */
    static final int TOP = 0, TAG = 1, VECTOR = 2, MAP = 3, LIST = 4, SET = 5;

    /** Thrown, without a stack trace, for anything that this reader does not support. */
    static final class Elsewhere extends RuntimeException {
        private static final long serialVersionUID = 1L;
        static final Elsewhere INSTANCE = new Elsewhere();

        private Elsewhere() {
            super(null, null, false, false);
        }
    }

    private final IFn tagged;
    private final int depthMax;

    /** The elements of all open collections; those of the innermost one start at {@link #base}. */
    Object[] stack = new Object[16];
    int held;
    int base;
    int kind = TOP;
    /** The number of open collections and tags. */
    int depth;
    /** The {@link #base} and {@link #kind} of each enclosing level. */
    private long[] outer = new long[4];

    private EdnBytes(byte[] bytes, int from, int to, IFn tagged) {
        super(bytes, from, to, null);
        this.tagged = tagged;
        this.depthMax = levels(EdnWriter.ENTRY_DEPTH_MAX);
    }

    /** A reader of {@code in}, which must override {@link #tagged}. */
    EdnBytes(InputStream in, int bufferBytes) {
        super(new byte[bufferBytes], 0, 0, in);
        this.tagged = null;
        this.depthMax = levels(EdnWriter.STATE_DEPTH_MAX);
    }

    /** Tags count as levels here, and the writer may put one before each collection and before a scalar. */
    private static int levels(int collections) {
        return 2 * collections + 1;
    }

    /**
     * The only value in {@code bytes} between {@code from} and {@code to}, or {@link #NOT_HERE}. {@code tagged} is
     * called with a tag, a symbol, and its form, and returns the value.
     */
    public static Object read(byte[] bytes, int from, int to, IFn tagged) {
        try {
            return new EdnBytes(bytes, from, to, tagged).onlyValue();
        } catch (Exception | AssertionError e) {
            // clojure.edn will report the error.
            return NOT_HERE;
        }
    }

    final Object onlyValue() {
        Object value = value();
        while (has(0)) {
            if (!Tokens.is(bytes[next++], Tokens.SPACE)) {
                throw Elsewhere.INSTANCE;
            }
        }
        return value;
    }

    /**
     * The next value. A loop, because the JIT compiler inlines a recursive parser into itself, which takes it seconds,
     * and until then entries are read at a fraction of the speed.
     */
    private Object value() {
        while (next < end || fill()) {
            byte c = bytes[next];
            Object item;
            if (c == ':' || Tokens.is(c, Tokens.FIRST)) {
                item = token();
            } else if (Tokens.is(c, Tokens.SPACE)) {
                next++;
                continue;
            } else if (c == '"') {
                item = string();
            } else if (c == '{' || c == '[' || c == '(' || c == '#' && has(1) && bytes[next + 1] != '#') {
                enter(open(c));
                continue;
            } else if (Tokens.is(c, Tokens.CLOSING)) {
                item = close(c);
            } else {
                item = c == '\\' ? character() : number();
            }
            // A tagged value is a collection of two, the tag and its form, without a closing bracket.
            while (kind == TAG && held > base) {
                Object tag = stack[base];
                leave();
                item = tagged(tag, item);
            }
            if (kind == TOP) {
                return item;
            }
            if (held == stack.length) {
                stack = Arrays.copyOf(stack, 2 * held);
            }
            stack[held++] = item;
            added();
            if (next < end && bytes[next] == ' ') {
                next++;
            }
        }
        throw Elsewhere.INSTANCE;
    }

    /** Consumes the opening that starts with {@code c}; returns its kind. */
    private int open(byte c) {
        next++;
        if (c != '#') {
            return c == '{' ? MAP : c == '[' ? VECTOR : LIST;
        }
        if (bytes[next] == '{') {
            next++;
            return SET;
        }
        if (beginsTag(bytes[next])) {
            return TAG;
        }
        throw Elsewhere.INSTANCE;
    }

    /** Consumes the bracket {@code c}, which must match the open collection; returns that. */
    private Object close(byte c) {
        int closed = kind;
        boolean matches = c == '}'
                ? closed == SET || closed == MAP && ((held - base) & 1) == 0
                : closed == (c == ']' ? VECTOR : LIST);
        if (!matches) {
            throw Elsewhere.INSTANCE;
        }
        next++;
        Object[] items = Arrays.copyOfRange(stack, base, held);
        leave();
        return collection(closed, items);
    }

    private void leave() {
        held = base;
        kind = kindAt(depth - 1);
        base = baseAt(depth - 1);
        depth--;
    }

    /** The kind of an enclosing level. */
    final int kindAt(int level) {
        return (int) outer[level];
    }

    /** Where the elements of an enclosing level start. */
    final int baseAt(int level) {
        return (int) (outer[level] >> Integer.SIZE);
    }

    // ------------------------------------------------------------------------------------------ for subclasses

    /** Opens a level of that kind. */
    void enter(int opened) {
        if (depth == outer.length) {
            if (depth == depthMax) {
                throw Elsewhere.INSTANCE;
            }
            outer = Arrays.copyOf(outer, Math.min(2 * depth, depthMax));
        }
        outer[depth++] = (long) base << Integer.SIZE | kind;
        base = held;
        kind = opened;
    }

    /** Called when an element or a tag has been put on the stack. */
    void added() {
    }

    boolean beginsTag(byte c) {
        return Tokens.is(c, Tokens.LETTER);
    }

    /** The collection of {@code items}, whose level has been left. */
    Object collection(int closed, Object[] items) {
        switch (closed) {
            case MAP:
                return RT.map(items);
            case VECTOR:
                return LazilyPersistentVector.createOwning(items);
            case SET:
                return PersistentHashSet.createWithCheck(items);
            default:
                return items.length == 0 ? PersistentList.EMPTY : PersistentList.create(Arrays.asList(items));
        }
    }

    /** The value of {@code #tag form}, whose level has been left. */
    Object tagged(Object tag, Object form) {
        if (!(tag instanceof Symbol)) {
            throw Elsewhere.INSTANCE;
        }
        return tagged.invoke(tag, form);
    }
}
