package quorate.impl;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentVector;
import clojure.lang.PersistentHashMap;
import clojure.lang.PersistentVector;
import clojure.lang.Symbol;
import java.io.InputStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;

/** Reads the text of a snapshot from a stream. Its buffer grows only for a token that does not fit. */
public class EdnFile extends EdnBytes {
    /** The usual size of the buffer. */
    public static final int BUFFER_BYTES = 65536;

    /** How Clojure's collections, and the functions of tags, begin their complaint about equal keys. */
    public static final String DUPLICATE_KEY = "Duplicate key";

    /** What the function of a tag is called with. */
    public enum Takes {
        /** The form. */
        FORM,
        /** The form, and it is the user's function, which may depend on all of it. */
        USERS_FORM,
        /** An array of the keys and values of the map that follows, which need not make a valid Clojure map. */
        ENTRIES,
        /** The same for the elements of a set. */
        ELEMENTS
    }

    /** How to read a tag. */
    public record Tag(Takes takes, IFn read) {}

    /** Thrown for a text that cannot be read. If building a value threw, that is the cause; it may quote data. */
    public static final class Unloadable extends RuntimeException {
        private static final long serialVersionUID = 1L;

        /** True if a map or set has equal keys. */
        public final boolean duplicate;
        /** The offset in the text at which reading stopped. */
        public final long position;
        /** The path to the value, as in a {@link Refusal}. */
        public final transient IPersistentVector path;

        private Unloadable(boolean duplicate, long position, IPersistentVector path, Throwable cause) {
            super(null, cause, false, false);
            this.duplicate = duplicate;
            this.position = position;
            this.path = path;
        }
    }

    /** Replaces a tag whose function has already built the collection after it. */
    private static final Object APPLIED = new Object();

    private final IFn tags;
    private final IFn merge;
    private final Map<Object, Tag> spacedTags = new HashMap<>();
    private final Map<Object, Tag> bracedTags = new HashMap<>();

    EdnFile(InputStream in, int bufferBytes, IFn tags, IFn merge) {
        super(in, bufferBytes);
        this.tags = tags;
        this.merge = merge;
    }

    /**
     * The only value in {@code in}. Throws {@link Unloadable}, and the stream's IOException.
     *
     * @param tags returns the {@link Tag} for a symbol and whether a brace follows it directly, as in a record
     * @param merge null, or returns the value for equal keys of a map, given the path and the two values. Equal
     *     elements of a set then become one
     */
    public static Object parse(InputStream in, int bufferBytes, IFn tags, IFn merge) {
        return new EdnFile(in, bufferBytes, tags, merge).load();
    }

    final Object load() {
        try {
            return onlyValue();
        } catch (Unloadable located) {
            throw located;
        } catch (RuntimeException | AssertionError failure) {
            throw unloadable(failure, depth);
        }
    }

    /** The exception for a {@code failure} to read the next element of {@code level}. */
    final Unloadable unloadable(Throwable failure, int level) {
        if (failure == Elsewhere.INSTANCE || isDuplicate(failure)) {
            return new Unloadable(isDuplicate(failure), position(), path(level), null);
        }
        return new Unloadable(false, position(), path(level), failure);
    }

    private static boolean isDuplicate(Throwable failure) {
        return failure instanceof IllegalArgumentException
                && String.valueOf(failure.getMessage()).startsWith(DUPLICATE_KEY);
    }

    /** The path to the next element of {@code innermost}. */
    private IPersistentVector path(int innermost) {
        IPersistentVector path = PersistentVector.EMPTY;
        for (int level = 1; level <= innermost; level++) {
            int from = level == depth ? base : baseAt(level);
            int to = level == depth ? held : level + 1 == depth ? base : baseAt(level + 1);
            switch (level == depth ? kind : kindAt(level)) {
                case MAP -> path = path.cons((to - from) % 2 == 1 ? stack[to - 1] : EdnWriter.KEY);
                case SET -> path = path.cons(EdnWriter.ELEMENT);
                case TAG -> path = to > from && takes(stack[from], Takes.USERS_FORM) ? path.cons(EdnWriter.FORM) : path;
                default -> path = path.cons(discarded(level) + to - from);
            }
        }
        return path;
    }

    /** How many elements of {@code level} are no longer on the stack. */
    long discarded(int level) {
        return 0;
    }

    static boolean takes(Object tag, Takes what) {
        return tag instanceof Tag known && known.takes == what;
    }

    /** The function of {@code tag} if it builds a collection of the kind {@code closed} itself, else null. */
    static IFn builder(Object tag, int closed) {
        return closed == MAP && takes(tag, Takes.ENTRIES) || closed == SET && takes(tag, Takes.ELEMENTS)
                ? ((Tag) tag).read
                : null;
    }

    @Override
    final boolean beginsTag(byte c) {
        return c < 0 || super.beginsTag(c);
    }

    @Override
    void added() {
        if (kind == TAG) {
            if (!(stack[base] instanceof Symbol symbol)) {
                throw Elsewhere.INSTANCE;
            }
            boolean braced = has(0) && bytes[next] == '{';
            Map<Object, Tag> known = braced ? bracedTags : spacedTags;
            Tag tag = known.get(symbol);
            if (tag == null) {
                tag = (Tag) tags.invoke(symbol, braced);
                known.put(symbol, tag);
            }
            stack[base] = tag;
        }
    }

    @Override
    Object collection(int closed, Object[] items) {
        IFn builder = kind == TAG ? builder(stack[base], closed) : null;
        if (builder != null) {
            stack[base] = APPLIED;
        }
        try {
            return build(builder, closed, items);
        } catch (IllegalArgumentException failure) {
            if (merge == null || !isDuplicate(failure)) {
                throw failure;
            }
            return build(builder, closed, merged(items, closed == MAP ? 2 : 1));
        }
    }

    private Object build(IFn builder, int closed, Object[] items) {
        if (builder != null) {
            return builder.invoke((Object) items);
        } else if (closed == SET) {
            return HashedKeys.set(items);
        } else if (closed == MAP && items.length > 2 * EdnWriter.ARRAY_MAP_MAX) {
            return HashedKeys.map(items);
        }
        return super.collection(closed, items);
    }

    /** {@code items}, of which {@code stride} make an entry, with one entry for each key. */
    private Object[] merged(Object[] items, int stride) {
        List<Object> merged = new ArrayList<>(items.length);
        IPersistentMap places = PersistentHashMap.EMPTY;
        for (int i = 0; i < items.length; i += stride) {
            Integer place = (Integer) places.valAt(items[i]);
            if (place == null) {
                places = places.assoc(items[i], merged.size());
                for (int part = 0; part < stride; part++) {
                    merged.add(items[i + part]);
                }
            } else if (stride == 2) {
                merged.set(place + 1, merge.invoke(path(depth).cons(items[i]), merged.get(place + 1), items[i + 1]));
            }
        }
        return merged.toArray();
    }

    @Override
    Object tagged(Object tag, Object form) {
        if (tag == APPLIED) {
            return form;
        }
        if (takes(tag, Takes.ENTRIES) || takes(tag, Takes.ELEMENTS)) {
            throw Elsewhere.INSTANCE;
        }
        return ((Tag) tag).read.invoke(form);
    }
}
