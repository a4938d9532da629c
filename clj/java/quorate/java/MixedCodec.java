package quorate.java;

import clojure.lang.BigInt;
import clojure.lang.Keyword;
import clojure.lang.TaggedLiteral;
import java.util.Base64;
import java.util.Collection;
import java.util.Date;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.function.Function;
import quorate.impl.UnknownRecord;
import quorate.impl.fields.DataMerger;
import quorate.impl.fields.Letters;

/** A codec of bytes that can also read Clojure data. See {@link Codec#orData}. {@code merger} may be null. */
record MixedCodec<T>(Codec<T> inner, Function<Object, T> fromData, DataMerger merger) implements Codec<T> {
    MixedCodec(Codec<T> inner, Function<Object, T> fromData) {
        this(inner, fromData, inner instanceof DataMerger own ? own : null);
    }

    MixedCodec {
        if (inner instanceof EdnCodec) {
            throw QuorateException.invalid("This codec already reads data; call orData only on a codec of bytes.");
        }
    }

    @Override
    public byte[] encode(T value) {
        return inner.encode(value);
    }

    @Override
    public byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
        return inner.keepUnknownFields(stored, encoded);
    }

    @Override
    public boolean isSameRecord(byte[] stored, byte[] encoded) {
        return inner.isSameRecord(stored, encoded);
    }

    @Override
    public T decode(byte[] bytes) {
        return inner.decode(bytes);
    }

    @Override
    public <U> Codec<U> as(Function<T, U> read, Function<U, T> write) {
        return new MixedCodec<>(inner.as(read, write), fromData.andThen(read), merger);
    }

    /** The argument of a conversion. A dead letter remains recognizable. */
    static Object convert(Object data) {
        Object plain = plain(data);
        return Letters.isLetter(data) ? new Letters.Plain((Map<?, ?>) plain) : plain;
    }

    /** Follows the JSON mapping of the HTTP API, which is in another artifact. */
    static Object plain(Object data) {
        if (data instanceof UnknownRecord record) {
            return plain(record.fields());
        }
        if (data instanceof TaggedLiteral tagged) {
            return plain(tagged.form);
        }
        if (data instanceof Map<?, ?> map) {
            Map<String, Object> fields = new LinkedHashMap<>();
            map.forEach((key, value) -> fields.put(fieldName(key), plain(value)));
            if (fields.size() < map.size()) {
                throw QuorateException.undecodable("Two keys of a map have the same name; read it with Codec.edn().");
            }
            return fields;
        }
        return data instanceof Collection<?> items ? items.stream().map(MixedCodec::plain).toList() : scalar(data);
    }

    static String fieldName(Object key) {
        String name = String.valueOf(scalar(key));
        return key instanceof Keyword ? name.replace('-', '_') : name;
    }

    private static Object scalar(Object data) {
        if (data instanceof BigInt number) {
            return number.toBigInteger();
        }
        if (data instanceof Keyword keyword) {
            return keyword.sym.toString();
        }
        if (data instanceof byte[] bytes) {
            return Base64.getEncoder().encodeToString(bytes);
        }
        if (data instanceof Date date) {
            return date.toInstant().toString();
        }
        return data == null || data instanceof Number || data instanceof Boolean ? data : data.toString();
    }
}
