package quorate.impl;

import clojure.lang.AFn;
import clojure.lang.BigInt;
import clojure.lang.IFn;
import clojure.lang.IKVReduce;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentSet;
import clojure.lang.IPersistentVector;
import clojure.lang.IRecord;
import clojure.lang.ISeq;
import clojure.lang.Keyword;
import clojure.lang.PersistentQueue;
import clojure.lang.PersistentVector;
import clojure.lang.RT;
import clojure.lang.Ratio;
import clojure.lang.Sequential;
import clojure.lang.Sorted;
import clojure.lang.Symbol;
import clojure.lang.TaggedLiteral;
import clojure.lang.Util;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Date;
import java.util.Iterator;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.UUID;

/**
 * A 64-bit hash of a whole value, with which replicas compare their states. One replica may have read its state from a
 * snapshot, so the hash only distinguishes values that {@link EdnWriter} and its helpers write differently. It ignores
 * the order of maps and sets, and metadata; an Integer equals the Long of its value, a Float the Double, any sequence a
 * list; byte arrays are compared by content. {@link Mode} says how a record counts.
 *
 * <p>Members of one cluster compare it, so the algorithm must never change. An instance hashes one value, in one pass.
 */
public final class StateHash {
    /** How records are hashed. The replicated machine version chooses, so all members use the same way. */
    public enum Mode {
        /** By class name and all fields. */
        BY_CLASS,
        /** Like a map of the fields that are not nil, so that a record can be renamed or extended. */
        BY_FIELDS,
        /** Like {@link #BY_FIELDS}, for data in which any map may stand for a record. */
        AS_MAPS
    }

    private static final long NIL = 1;
    private static final long BOOLEAN = 2;
    private static final long INTEGER = 3;
    private static final long DOUBLE = 4;
    private static final long BIG_INTEGER = 5;
    private static final long BIG_DECIMAL = 6;
    private static final long RATIO = 7;
    private static final long CHARACTER = 8;
    private static final long STRING = 9;
    private static final long KEYWORD = 10;
    private static final long SYMBOL = 11;
    private static final long UNIQUE_ID = 12;
    private static final long DATE = 13;
    private static final long INSTANT = 14;
    private static final long BYTES = 15;
    private static final long MAP = 16;
    private static final long SORTED_MAP = 17;
    private static final long SET = 18;
    private static final long SORTED_SET = 19;
    private static final long VECTOR = 20;
    private static final long LIST = 21;
    private static final long QUEUE = 22;
    private static final long RECORD = 23;
    private static final long TAGGED = 24;
    private static final long OTHER = 25;

    private static final long ONE = 0xa0761d6478bd642fL;
    private static final long TWO = 0xe7037ed1a0b428dbL;

    /** Sums the hashes of map entries, which makes their order irrelevant. */
    private static final class Entries extends AFn {
        private final StateHash hash;
        private long sum;
        private boolean skipsNil;

        private Entries(StateHash hash) {
            this.hash = hash;
        }

        @Override
        public Object invoke(Object ignored, Object key, Object value) {
            add(key, value);
            return this;
        }

        private void add(Object key, Object value) {
            if (value != null || !skipsNil) {
                sum += mix(hash.any(key), hash.any(value));
            }
        }
    }

    private final IFn others;
    private final Mode mode;
    private final IFn hasWriter;
    private final long sequenceMax;
    /** One per depth, so that small maps need no allocation. */
    private final List<Entries> entries = new ArrayList<>();

    private int depth;

    private StateHash(IFn others, Mode mode, IFn hasWriter, long sequenceMax) {
        this.hasWriter = hasWriter;
        this.sequenceMax = sequenceMax;
        this.others = others;
        this.mode = mode;
    }

    /**
     * The hash of {@code value}. {@code others} is called for each part that is neither a Clojure nor an EDN type; it
     * returns a value to use instead, or throws.
     */
    public static long of(Object value, IFn others) {
        return of(value, others, Mode.BY_CLASS);
    }

    /** Like {@link #of(Object, IFn)}, with a choice of how records count. */
    public static long of(Object value, IFn others, Mode mode) {
        return of(value, others, mode, null, Long.MAX_VALUE);
    }

    /**
     * Like {@link #of(Object, IFn, Mode)}. {@code others} also gets the collections for which {@code hasWriter}, if it
     * is given, returns a true value. A sequence of more than {@code sequenceMax} elements is refused.
     */
    public static long of(Object value, IFn others, Mode mode, IFn hasWriter, long sequenceMax) {
        try {
            return new StateHash(others, mode, hasWriter, sequenceMax).any(value);
        } catch (Refusal refusal) {
            throw refusal;
        } catch (RuntimeException | StackOverflowError failure) {
            throw Util.sneakyThrow(Failures.explained(failure));
        }
    }

    private static long mix(long a, long b) {
        long x = a ^ ONE;
        long y = b ^ TWO;
        return Math.multiplyHigh(x, y) ^ (x * y) ^ Long.rotateLeft(a, 29) ^ Long.rotateLeft(b, 17);
    }

    private long any(Object x) {
        if (x instanceof Keyword) {
            return keyword((Keyword) x);
        } else if (x instanceof String) {
            return string((String) x);
        } else if (x instanceof Long) {
            return mix(INTEGER, (long) x);
        } else if (x == null) {
            return NIL;
        } else if (x instanceof Number) {
            return number((Number) x);
        } else if (x instanceof IPersistentCollection || x instanceof Map || x instanceof Set || x instanceof List) {
            return hasWriter != null && RT.booleanCast(hasWriter.invoke(x)) ? other(x) : collection(x);
        }
        return other(x);
    }

    // ------------------------------------------------------------------------------------------------- scalars

    private static long keyword(Keyword k) {
        return mix(KEYWORD, name(k.sym));
    }

    /** Combines two hashes that symbols and strings cache to 64 bits. */
    private static long name(Symbol symbol) {
        return ((long) symbol.hasheq() << 32) ^ (symbol.hashCode() & 0xffffffffL);
    }

    private static long string(String text) {
        int n = text.length();
        long hash = mix(STRING, n);
        int i = 0;
        for (; i + 4 <= n; i += 4) {
            long word = text.charAt(i)
                    | (long) text.charAt(i + 1) << 16
                    | (long) text.charAt(i + 2) << 32
                    | (long) text.charAt(i + 3) << 48;
            hash = mix(hash, word);
        }
        long rest = 0;
        for (; i < n; i++) {
            rest = rest << 16 | text.charAt(i);
        }
        return mix(hash, rest);
    }

    private static long bytes(byte[] bytes) {
        int n = bytes.length;
        long hash = mix(BYTES, n);
        int i = 0;
        for (; i + Words.SIZE <= n; i += Words.SIZE) {
            hash = mix(hash, Words.get(bytes, i));
        }
        long rest = 0;
        for (; i < n; i++) {
            rest = rest << 8 | bytes[i] & 0xff;
        }
        return mix(hash, rest);
    }

    private long number(Number x) {
        if (x instanceof Integer || x instanceof Short || x instanceof Byte) {
            return mix(INTEGER, x.longValue());
        } else if (x instanceof Double || x instanceof Float) {
            return mix(DOUBLE, Double.doubleToLongBits(x.doubleValue()));
        } else if (x instanceof BigInt) {
            BigInt big = (BigInt) x;
            return mix(BIG_INTEGER, big.bipart == null ? big.lpart : whole(big.bipart));
        } else if (x instanceof BigInteger) {
            return mix(BIG_INTEGER, whole((BigInteger) x));
        } else if (x instanceof BigDecimal) {
            BigDecimal decimal = (BigDecimal) x;
            return mix(mix(BIG_DECIMAL, decimal.scale()), whole(decimal.unscaledValue()));
        } else if (x instanceof Ratio) {
            Ratio ratio = (Ratio) x;
            return mix(mix(RATIO, whole(ratio.numerator)), whole(ratio.denominator));
        }
        return other(x);
    }

    private static long whole(BigInteger x) {
        return x.bitLength() < Long.SIZE ? x.longValue() : bytes(x.toByteArray());
    }

    private long other(Object x) {
        if (x instanceof Boolean) {
            return mix(BOOLEAN, (boolean) x ? 1 : 0);
        } else if (x instanceof byte[]) {
            return bytes((byte[]) x);
        } else if (x instanceof Symbol) {
            return mix(SYMBOL, name((Symbol) x));
        } else if (x instanceof Character) {
            return mix(CHARACTER, (char) x);
        } else if (x instanceof UUID) {
            UUID id = (UUID) x;
            return mix(mix(UNIQUE_ID, id.getMostSignificantBits()), id.getLeastSignificantBits());
        } else if (x.getClass() == Date.class) {
            return mix(DATE, ((Date) x).getTime());
        } else if (x instanceof Instant) {
            Instant instant = (Instant) x;
            return mix(mix(INSTANT, instant.getEpochSecond()), instant.getNano());
        } else if (x instanceof TaggedLiteral) {
            TaggedLiteral literal = (TaggedLiteral) x;
            return mix(mix(TAGGED, any(literal.tag)), within(literal.form));
        }
        return mix(OTHER, within(others.invoke(x)));
    }

    private long within(Object part) {
        enter(part);
        long hash = any(part);
        depth--;
        return hash;
    }

    private void enter(Object x) {
        if (++depth > EdnWriter.STATE_DEPTH_MAX) {
            throw new Refusal(x, "collections may be nested at most " + EdnWriter.STATE_DEPTH_MAX + " deep");
        }
    }

    // --------------------------------------------------------------------------------------------- collections

    private long collection(Object x) {
        enter(x);
        long hash = inside(x);
        depth--;
        return hash;
    }

    /** Checks types in the same order as {@code quorate.impl.codec.writer}. */
    private long inside(Object x) {
        if (x instanceof IRecord && mode != Mode.BY_CLASS) {
            return mix(MAP, map((Map<?, ?>) (x instanceof UnknownRecord unknown ? unknown.fields() : x), sum(true)));
        } else if (x instanceof IRecord) {
            return mix(mix(RECORD, string(x.getClass().getName())), map((Map<?, ?>) x));
        } else if (x instanceof IPersistentMap) {
            return mix(
                    x instanceof Sorted ? SORTED_MAP : MAP,
                    x instanceof IKVReduce ? reduced((IKVReduce) x) : map((Map<?, ?>) x));
        } else if (x instanceof PersistentVector) {
            return vector((PersistentVector) x);
        } else if (x instanceof IPersistentVector) {
            return items(VECTOR, ((Iterable<?>) x).iterator());
        } else if (x instanceof IPersistentSet) {
            return set(x instanceof Sorted ? SORTED_SET : SET, (Iterable<?>) x);
        } else if (x instanceof PersistentQueue) {
            return items(QUEUE, ((Iterable<?>) x).iterator());
        } else if (x instanceof Sequential) {
            return list(RT.seq(x));
        } else if (x instanceof Map) {
            return mix(MAP, map((Map<?, ?>) x));
        } else if (x instanceof Set) {
            return set(SET, (Set<?>) x);
        } else if (x instanceof List) {
            return items(VECTOR, ((List<?>) x).iterator());
        }
        return mix(OTHER, any(others.invoke(x)));
    }

    private Entries sum(boolean ofRecord) {
        while (entries.size() <= depth) {
            entries.add(new Entries(this));
        }
        Entries sum = entries.get(depth);
        sum.sum = 0;
        sum.skipsNil = ofRecord || mode == Mode.AS_MAPS;
        return sum;
    }

    private long reduced(IKVReduce map) {
        Entries sum = sum(false);
        map.kvreduce(sum, sum);
        return sum.sum;
    }

    private long map(Map<?, ?> map) {
        return map(map, sum(false));
    }

    private static long map(Map<?, ?> map, Entries sum) {
        for (Map.Entry<?, ?> entry : map.entrySet()) {
            sum.add(entry.getKey(), entry.getValue());
        }
        return sum.sum;
    }

    private long set(long kind, Iterable<?> elements) {
        long sum = 0;
        for (Object element : elements) {
            sum += mix(kind, any(element));
        }
        return mix(kind, sum);
    }

    private long vector(PersistentVector items) {
        int n = items.count();
        long hash = VECTOR;
        for (int i = 0; i < n; i++) {
            hash = mix(hash, any(items.nth(i)));
        }
        return mix(hash, n);
    }

    private long items(long kind, Iterator<?> items) {
        long hash = kind;
        long n = 0;
        for (; items.hasNext(); n++) {
            hash = mix(hash, any(items.next()));
        }
        return mix(hash, n);
    }

    private long list(ISeq items) {
        long hash = LIST;
        long n = 0;
        for (ISeq rest = items; rest != null; rest = rest.next()) {
            hash = mix(hash, any(rest.first()));
            if (++n > sequenceMax) {
                throw new Refusal(List.of(), "a sequence may be infinite");
            }
        }
        return mix(hash, n);
    }
}
