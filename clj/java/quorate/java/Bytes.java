package quorate.java;

import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Objects;
import java.util.function.Predicate;
import quorate.impl.fields.DataMerger;
import quorate.impl.fields.Identities;

/** Converts between stored values and the byte arrays that Java sees. */
final class Bytes {
    private Bytes() {}

    private static byte[] of(Object value, String what) {
        if (value == null || value instanceof byte[]) {
            return (byte[]) value;
        }
        throw QuorateException.invalid(what
                + " is not bytes: it is a counter, a set or Clojure data. Read keys through store.edn(),"
                + " and structures with Codec.edn() or Codec.record(..).");
    }

    /** Whether {@link #ofKey} takes {@code value}. */
    static boolean readable(Object value) {
        return value == null || value instanceof byte[] || value instanceof Long;
    }

    /** The value of a key. Counters are among the keys, and must not break scans and watches. */
    static byte[] ofKey(String key, Object value) {
        if (value instanceof byte[] bytes) {
            return bytes;
        }
        return value instanceof Long n ? utf8(n.toString()) : of(value, "The value of \"" + key + "\"");
    }

    /** For {@code toString}: values may be large, or secret. */
    static String shown(byte[] value) {
        return value == null ? "null" : "byte[" + value.length + "]";
    }

    /** Refuses what {@code getBytes} would turn into a question mark. */
    static byte[] utf8(String text) {
        for (int i = 0; i < text.length(); ) {
            int point = text.codePointAt(i);
            if (point >= Character.MIN_SURROGATE && point <= Character.MAX_SURROGATE) {
                throw QuorateException.invalid("The string has an unpaired surrogate at index " + i
                        + ", which UTF-8 cannot encode. Split strings only between code points.");
            }
            i += Character.charCount(point);
        }
        return text.getBytes(StandardCharsets.UTF_8);
    }

    /** Refuses what {@code new String} would turn into replacement characters. */
    static String text(byte[] bytes) {
        String text = new String(bytes, StandardCharsets.UTF_8);
        if (text.indexOf(0xFFFD) >= 0 && !Arrays.equals(bytes, utf8(text))) {
            throw QuorateException.invalid("These bytes are not UTF-8; read them with the codec that wrote them.");
        }
        return text;
    }

    private static <T> T made(T result, String method) {
        if (result == null) {
            throw QuorateException.invalid("A codec's " + method + " returned null; it must return a value or throw.");
        }
        return result;
    }

    /** Decodes a copy, because all readers share the bytes. Returns null for null. */
    static <T> T read(Codec<T> codec, Object value) {
        if (value != null && codec instanceof EdnCodec<T> edn) {
            return made(edn.fromData().apply(value), "decode");
        }
        if (codec instanceof MixedCodec<T> mixed && value != null && !(value instanceof byte[])) {
            return made(mixed.fromData().apply(value), "decode");
        }
        return value == null ? null : made(codec.decode(of(value, "This value").clone()), "decode");
    }

    /** Encodes to a copy, because the bytes may be sent later. Returns null for null. */
    static <T> Object write(Codec<T> codec, T value) {
        if (value != null && codec instanceof EdnCodec<T> edn) {
            return made(edn.toData().apply(value), "encode");
        }
        return value == null ? null : made(codec.encode(value), "encode").clone();
    }

    /** Adds the unknown fields of {@code stored}, which may be anything, to a result of {@link #write}. */
    static Object over(Codec<?> codec, Object stored, Object written) {
        if (codec instanceof EdnCodec<?> edn) {
            return edn.unknown().in(stored) ? edn.unknown().keep(stored, written) : written;
        }
        if (merger(codec, stored) instanceof DataMerger merger && written instanceof byte[] after) {
            Object plain = Undecodable.orNull(() -> MixedCodec.plain(stored));
            Object kept = plain == null ? null : merger.keepUnknownData(plain, after.clone());
            return kept == null ? written : PlainData.edited(stored, kept);
        }
        return stored instanceof byte[] before && written instanceof byte[] after
                ? made(codec.keepUnknownFields(before.clone(), after.clone()), "keepUnknownFields").clone()
                : written;
    }

    /**
     * Like {@link #over}, for a value that may have nothing to do with {@code stored}. Unless it is known to be
     * {@code derived} from that, it gets the unknown fields only if it is evidently the same record.
     */
    static <T> Object replacing(Codec<T> codec, Object stored, Object written, boolean derived) {
        Object kept = over(codec, stored, written);
        boolean same = derived
                || Objects.deepEquals(kept, written)
                || sameRecord(codec, stored, written)
                || Identities.comparable(written).equals(form(codec, Undecodable.orNull(() -> read(codec, stored))));
        return same ? kept : written;
    }

    /** Null unless {@code stored} is data, whose unknown fields the codec can keep. */
    private static DataMerger merger(Codec<?> codec, Object stored) {
        return codec instanceof MixedCodec<?> mixed && stored != null && !(stored instanceof byte[])
                ? mixed.merger()
                : null;
    }

    private static boolean sameRecord(Codec<?> codec, Object stored, Object written) {
        if (codec instanceof EdnCodec<?> edn) {
            return edn.unknown().sameRecord(stored, written);
        }
        if (merger(codec, stored) instanceof DataMerger merger && written instanceof byte[] after) {
            return merger.isSameRecordAsData(MixedCodec.plain(stored), after.clone());
        }
        return stored instanceof byte[] before
                && written instanceof byte[] after
                && codec.isSameRecord(before.clone(), after.clone());
    }

    /**
     * Tests whether a decoded value is {@code expected}. Equality is not enough: every read creates a new object, whose
     * class may lack {@code equals}, or be a record with an array.
     */
    static Predicate<Object> matching(Codec<?> codec, Object expected) {
        Object form = form(codec, expected);
        return value -> Objects.deepEquals(value, expected)
                || form != null
                        && value != null
                        && value.getClass() == expected.getClass()
                        && form.equals(form(codec, value));
    }

    /** A comparable encoding of {@code value}, or null if the codec rejects it, as it may one of another type. */
    @SuppressWarnings("unchecked")
    private static Object form(Codec<?> codec, Object value) {
        return Undecodable.orNull(() -> Identities.comparable(write((Codec<Object>) codec, value)));
    }
}
