package quorate.java;

import java.util.function.Function;

/**
 * Converts values to and from bytes. The bytes are persisted, so later versions of your application must be able to
 * decode them.
 *
 * <pre>{@code
 * Codec<UUID> ids = Codec.text().as(UUID::fromString, UUID::toString);
 * Codec<Order> orders = Codec.bytes().as(Order::parseFrom, Order::toByteArray);
 * }</pre>
 *
 * @param <T> the type of the values
 */
public interface Codec<T> {
    /**
     * Encodes a value. Equal values must produce equal bytes on every server.
     *
     * @param value never null
     * @return never null
     */
    byte[] encode(T value);

    /**
     * Decodes the output of {@link #encode}.
     *
     * @param bytes never null
     * @return never null
     */
    T decode(byte[] bytes);

    /**
     * Derives a codec for another type.
     *
     * @param read converts from this codec's type
     * @param write converts to this codec's type
     * @param <U> the other type
     * @return the codec
     */
    default <U> Codec<U> as(Function<T, U> read, Function<U, T> write) {
        Args.given(read, "read");
        Args.given(write, "write");
        Codec<T> inner = this;
        return new Codec<>() {
            @Override
            public byte[] encode(U value) {
                return inner.encode(write.apply(value));
            }

            @Override
            public U decode(byte[] bytes) {
                return read.apply(inner.decode(bytes));
            }
        };
    }

    /**
     * Stores byte arrays unchanged.
     *
     * @return the codec
     */
    static Codec<byte[]> bytes() {
        return new Codec<>() {
            @Override
            public byte[] encode(byte[] value) {
                return value;
            }

            @Override
            public byte[] decode(byte[] bytes) {
                return bytes;
            }
        };
    }

    /**
     * Stores strings as UTF-8. Unpaired surrogates and malformed bytes fail with
     * {@link QuorateException.Reason#INVALID}.
     *
     * @return the codec
     */
    static Codec<String> text() {
        return bytes().as(Bytes::text, Bytes::utf8);
    }

    /**
     * Stores values as their {@code toString}, for types that can parse it: {@code Codec.parsing(LocalDate::parse)} or
     * {@code Codec.parsing(URI::create)}.
     *
     * @param parse the inverse of {@code toString}
     * @param <T> the type of the values
     * @return the codec
     */
    static <T> Codec<T> parsing(Function<String, T> parse) {
        Args.given(parse, "parse");
        return text().as(parse, Object::toString);
    }

    /**
     * Stores integers as decimal digits.
     *
     * @return the codec
     */
    static Codec<Long> number() {
        return text().as(Long::valueOf, number -> Long.toString(number));
    }
}
