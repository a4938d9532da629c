package quorate.java;

import java.util.function.Function;

/**
 * Turns values into bytes and back. Bytes are kept on disk, so later versions of a program must read those of earlier ones.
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
     * The bytes of a value. Equal values must have equal bytes, on every server.
     *
     * @param value never null
     * @return never null
     */
    byte[] encode(T value);

    /**
     * The value of bytes that {@link #encode} has made.
     *
     * @param bytes never null
     * @return never null
     */
    T decode(byte[] bytes);

    /**
     * A codec for another type, by way of this one.
     *
     * @param read makes the other type's value of this one's
     * @param write makes this type's value of the other one's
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
     * Bytes as they are.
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
     * Texts, in UTF-8. Half of a surrogate pair, and bytes that are not UTF-8, are refused with {@link QuorateException.Reason#INVALID}.
     *
     * @return the codec
     */
    static Codec<String> text() {
        return bytes().as(Bytes::text, Bytes::utf8);
    }

    /**
     * Whole numbers, as decimal digits, which programs in other languages can read, too.
     *
     * @return the codec
     */
    static Codec<Long> number() {
        return text().as(Long::valueOf, number -> Long.toString(number));
    }
}
