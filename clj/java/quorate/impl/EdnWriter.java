package quorate.impl;

import clojure.lang.AFn;
import clojure.lang.Counted;
import clojure.lang.IFn;
import clojure.lang.IKVReduce;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.PersistentHashMap;
import clojure.lang.PersistentVector;
import clojure.lang.Util;
import java.io.IOException;
import java.io.OutputStream;
import java.util.HashSet;
import java.util.Iterator;
import java.util.Map;
import java.util.Set;

/**
 * Writes a value as EDN text. This class writes the common types and leaves all others, and all refusals, to
 * {@link Others}, which calls it again for the parts. An instance writes one value.
 */
public final class EdnWriter extends TextSink {
    /** Collections nested deeper than this are refused, because readers are recursive and their stack is limited. */
    public static final int ENTRY_DEPTH_MAX = 512;
    /**
     * The same for a state, which must have room for the deepest entry below its own collections. Writing one takes up
     * to 900 KiB of a thread's default stack of 1 MiB.
     */
    public static final int STATE_DEPTH_MAX = ENTRY_DEPTH_MAX + 64;

    /** Bytes that are buffered before they go to the stream, if there is one. */
    private static final int SPILL_BYTES = 65536;
    /** Initial size of the array. */
    private static final int ROOM_BYTES = 512;
    /** Larger arrays are not kept for reuse. */
    private static final int SPARE_BYTES_MAX = 65536;

    /** The array of each thread's last text, which the next one reuses. */
    private static final ThreadLocal<byte[][]> SPARE = ThreadLocal.withInitial(() -> new byte[1][]);

    /** The most entries of a map that is read as an array map, unless a tag says otherwise. */
    static final int ARRAY_MAP_MAX = 8;

    static final Keyword KEY = Keyword.intern("quorate", "key");
    static final Keyword ELEMENT = Keyword.intern("quorate", "element");
    static final Keyword FORM = Keyword.intern(null, "form");

    /** Writes the types that this class does not know. */
    public interface Others {
        /** Appends {@code x} to {@code out}, or throws a {@link Refusal}. */
        void write(EdnWriter out, Object x);

        /** The exception for a text of more than {@code limit} bytes. */
        RuntimeException tooLarge(long limit);
    }

    private static final IFn ENTRY = new AFn() {
        @Override
        public Object invoke(Object writer, Object key, Object value) {
            ((EdnWriter) writer).entry(key, value);
            return writer;
        }
    };

    private final long limit;
    private final OutputStream stream;
    private final Others others;
    private final boolean typed;
    private final int depthMax;
    /** Current nesting depth of collections. */
    private int depth;
    /** Current nesting depth of map keys and set elements. */
    private int keys;
    /** True before the first entry of a map. */
    private boolean first;
    private boolean suspect;
    private final Set<Class<?>> recordClasses;

    private EdnWriter(byte[] room, long limit, OutputStream stream, Others others, boolean typed) {
        super(room);
        this.limit = limit;
        this.stream = stream;
        this.others = others;
        this.typed = typed;
        this.depthMax = stream == null ? ENTRY_DEPTH_MAX : STATE_DEPTH_MAX;
        this.recordClasses = stream == null ? null : new HashSet<>();
    }

    /** A writer that keeps the text, at most {@code limit} bytes. */
    public static EdnWriter holding(long limit, Others others) {
        byte[][] spare = SPARE.get();
        byte[] room = spare[0];
        // A lazy value may itself use a writer on this thread while it is written.
        spare[0] = null;
        return new EdnWriter(room == null ? new byte[ROOM_BYTES] : room, limit, null, others, false);
    }

    /** Returns a copy of the text. The writer cannot be used after that. */
    public byte[] finish() {
        byte[] text = toBytes();
        if (array().length <= SPARE_BYTES_MAX) {
            SPARE.get()[0] = array();
        }
        return text;
    }

    /** A writer that sends a text of any length to {@code stream}; {@link #spill} sends the last part. */
    public static EdnWriter streaming(OutputStream stream, Others others, boolean typed) {
        return new EdnWriter(new byte[ROOM_BYTES], Long.MAX_VALUE, stream, others, typed);
    }

    /** True if the text has tags for the types that EDN does not distinguish. */
    public boolean isTyped() {
        return typed;
    }

    /** True if the text goes to a stream. */
    public boolean streams() {
        return stream != null;
    }

    /** For {@link Others} to note the record classes that it has met; null unless the text goes to a stream. */
    public Set<Class<?>> recordClasses() {
        return recordClasses;
    }

    /** The current nesting depth of collections. */
    public int depth() {
        return depth;
    }

    /** How deeply collections may be nested. */
    public int depthMax() {
        return depthMax;
    }

    /** True inside a map key or a set element. */
    public boolean inKey() {
        return keys > 0;
    }

    /** Records that only reading the text back can show whether it is readable. */
    public void suspect() {
        suspect = true;
    }

    /** True if {@link #suspect} was called. */
    public boolean isSuspect() {
        return suspect;
    }

    /** Checks the limit, or sends the buffered text to the stream. */
    public void check() {
        if (length() > limit) {
            throw others.tooLarge(limit);
        }
        if (stream != null && length() > SPILL_BYTES) {
            try {
                spill(stream);
            } catch (IOException e) {
                throw Util.sneakyThrow(e);
            }
        }
    }

    /** Appends {@code x}. */
    public void write(Object x) {
        if (x instanceof Keyword) {
            if (!appendKnown((Keyword) x)) {
                others.write(this, x);
            }
        } else if (x instanceof String) {
            string((String) x);
        } else if (x instanceof Long) {
            append((long) x);
        } else if (x instanceof PersistentArrayMap || x instanceof PersistentHashMap) {
            map((IKVReduce) x);
        } else if (x instanceof PersistentVector) {
            vector((PersistentVector) x);
        } else if (x instanceof Double && Double.isFinite((double) x)) {
            append((double) x);
        } else if (x == null) {
            append("nil");
        } else if (x instanceof Boolean) {
            append((boolean) x ? "true" : "false");
        } else {
            others.write(this, x);
        }
    }

    /** Refuses a part of at least {@code bytes} before memory is allocated for it, if that alone exceeds the limit. */
    public void expect(long bytes) {
        if (bytes > limit) {
            throw others.tooLarge(limit);
        }
    }

    private void string(String text) {
        expect(text.length());
        quoted(text);
    }

    // --------------------------------------------------------------------------------------------- collections

    private void map(IKVReduce entries) {
        if (depth >= depthMax) {
            others.write(this, entries);
            return;
        }
        if (typed) {
            mapKind(entries instanceof PersistentArrayMap, ((Counted) entries).count());
        }
        open();
        entries.kvreduce(ENTRY, this);
        close();
    }

    /** The two kinds differ in more than order: only an array map finds the key 0.5 by the Float of that value. */
    private void mapKind(boolean array, int count) {
        if (array != count <= ARRAY_MAP_MAX) {
            append(array ? "#quorate/array-map " : "#quorate/hash-map ");
        }
    }

    /** Appends a map of {@code entries}. */
    public void entries(Iterator<? extends Map.Entry<?, ?>> entries) {
        open();
        while (entries.hasNext()) {
            Map.Entry<?, ?> entry = entries.next();
            entry(entry.getKey(), entry.getValue());
        }
        close();
    }

    private void open() {
        raw('{');
        depth++;
        first = true;
    }

    private void close() {
        raw('}');
        depth--;
        first = false;
    }

    private void entry(Object key, Object value) {
        if (first) {
            first = false;
        } else {
            raw(',').raw(' ');
        }
        check();
        // Keeps the JIT compiler from inlining all of `write` a second time.
        if (!(key instanceof Keyword && appendKnown((Keyword) key))) {
            key(key, KEY);
        }
        raw(' ');
        part(value, key);
    }

    private void vector(PersistentVector items) {
        if (depth >= depthMax) {
            others.write(this, items);
            return;
        }
        raw('[');
        depth++;
        int n = items.count();
        for (int i = 0; i < n; i++) {
            next(i);
            item(items.nth(i), i);
        }
        depth--;
        raw(']');
    }

    /** Appends the elements of an ordered collection, separated by spaces. */
    public void items(Iterator<?> items) {
        depth++;
        for (long i = 0; items.hasNext(); i++) {
            next(i);
            item(items.next(), i);
        }
        depth--;
    }

    /** Appends the elements of a set, separated by spaces. */
    public void elements(Iterator<?> elements) {
        depth++;
        for (long i = 0; elements.hasNext(); i++) {
            next(i);
            key(elements.next(), ELEMENT);
        }
        depth--;
    }

    /** Appends the form of a tagged literal. */
    public void form(Object form) {
        depth++;
        part(form, FORM);
        depth--;
    }

    private void next(long i) {
        if (i > 0) {
            raw(' ');
        }
        check();
    }

    private void key(Object key, Keyword place) {
        keys++;
        part(key, place);
        keys--;
    }

    private void item(Object item, long i) {
        try {
            write(item);
        } catch (Refusal refusal) {
            throw refusal.at(i);
        }
    }

    private void part(Object part, Object place) {
        try {
            write(part);
        } catch (Refusal refusal) {
            throw refusal.at(place);
        }
    }
}
