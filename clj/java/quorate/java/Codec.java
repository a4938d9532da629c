package quorate.java;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import java.util.function.BiFunction;
import java.util.function.Function;

/**
 * Converts values to and from bytes. The bytes are persisted, so later versions of your application must be able to
 * decode them.
 *
 * <pre>{@code
 * Codec<UUID> ids = Codec.text().as(UUID::fromString, UUID::toString);
 * Codec<Item> items = Codec.record(Item.class);
 * Codec<Order> orders = Codec.of(bytes -> json.readValue(bytes, Order.class), json::writeValueAsBytes);
 * }</pre>
 *
 * @param <T> the type of the values
 */
public interface Codec<T> {
    /**
     * A function that may throw checked exceptions.
     *
     * @param <A> the type of the argument
     * @param <B> the type of the result
     */
    @FunctionalInterface
    interface Conversion<A, B> {
        /**
         * Converts a value.
         *
         * @param value never null
         * @return never null
         * @throws Exception if it cannot be converted
         */
        B apply(A value) throws Exception;
    }

    /**
     * Marks the components that identify a record, for {@link Codec#record} and the Spring starter's JSON codecs. The
     * default is the component named {@code id}, if there is one. A record keeps its unknown fields when it replaces
     * one with the same id, and when it is edited within a list or set in which its id is unique. It never gets those
     * of a record with another id.
     */
    @Documented
    @Retention(RetentionPolicy.RUNTIME)
    @Target(ElementType.RECORD_COMPONENT)
    @interface Id {}

    /**
     * Declares that whatever is stored under one key is the same record, so that every {@code put} or {@code set} keeps
     * the unknown fields of the previous value, unless their {@link Id}s differ. Use it if you read a record and write
     * it back outside a transaction; see {@link Codec#record}. It has no effect on a nested record. On a sealed
     * interface, it applies to each case.
     */
    @Documented
    @Retention(RetentionPolicy.RUNTIME)
    @Target(ElementType.TYPE)
    @interface IdentifiedByKey {}

    /**
     * Names former components of a record, which {@link Codec#record} and the Spring starter's JSON codecs drop on
     * every write instead of keeping them. In the state of a {@link ReplicatedState}, their values are discarded when a
     * snapshot is loaded; a snapshot with any other unknown component is refused.
     */
    @Documented
    @Retention(RetentionPolicy.RUNTIME)
    @Target(ElementType.TYPE)
    @interface Retired {
        /**
         * The former components.
         *
         * @return their names, such as {@code unitPrice}
         */
        String[] value();
    }

    /**
     * Encodes a value. Equal values must produce equal bytes on every server.
     *
     * @param value never null
     * @return never null
     */
    byte[] encode(T value);

    /**
     * Adds the fields that this codec does not know to a value that replaces another. {@link SharedMap} and
     * {@link SharedValue} do this for updates of a value, as described at {@link #record}; a {@code put} or {@code set}
     * without a read counts only if it changes no known field, or if {@link #isSameRecord}. With plain keys, call it
     * yourself, and write the result with {@link PutOption#ifRevision}. The default implementation returns
     * {@code encoded}.
     *
     * @param stored the previous value; never null, but possibly undecodable
     * @param encoded the new value, from {@link #encode}
     * @return the bytes to store; never null
     */
    default byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
        return encoded;
    }

    /**
     * Tests whether a value is a version of the one that it replaces, for example because both have the same
     * {@link Id}. If so, a {@code put} or {@code set} without a read keeps the unknown fields too. The default
     * implementation returns false.
     *
     * @param stored the previous value; never null, but possibly undecodable
     * @param encoded the new value, from {@link #encode}
     * @return whether both are the same record
     */
    default boolean isSameRecord(byte[] stored, byte[] encoded) {
        return false;
    }

    /**
     * Decodes the output of {@link #encode}.
     *
     * @param bytes never null
     * @return never null
     */
    T decode(byte[] bytes);

    /**
     * Derives a codec for another type. If the functions throw checked exceptions, use {@link #asChecked}.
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
            public byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
                return inner.keepUnknownFields(stored, encoded);
            }

            @Override
            public boolean isSameRecord(byte[] stored, byte[] encoded) {
                return inner.isSameRecord(stored, encoded);
            }

            @Override
            public U decode(byte[] bytes) {
                return read.apply(inner.decode(bytes));
            }
        };
    }

    /**
     * Like {@link #as}, for functions that throw checked exceptions. Those become the cause of a
     * {@link QuorateException}: {@code UNDECODABLE} when reading, {@code INVALID} when writing.
     *
     * @param read converts from this codec's type
     * @param write converts to this codec's type
     * @param <U> the other type
     * @return the codec
     */
    default <U> Codec<U> asChecked(Conversion<T, U> read, Conversion<U, T> write) {
        Args.given(read, "read");
        Args.given(write, "write");
        return as(
                unchecked(read, "decode", QuorateException::undecodable),
                unchecked(write, "encode", QuorateException::invalid));
    }

    /**
     * Derives a codec that still writes bytes, but can also read values that were stored as data: by a Clojure program,
     * or over HTTP with {@code format=json}. Structures and queues use it; {@link #decode} is unchanged.
     *
     * @param read gets the value as the HTTP API would show it in JSON: a string, number, boolean, list, or map with
     *     string keys, in which the keyword {@code :unit-price} is {@code unit_price}. It may throw checked exceptions
     *     as in {@link #asChecked}
     * @return the codec
     * @throws QuorateException if this codec stores data itself, like {@link #edn} and {@link #record}
     */
    default Codec<T> orData(Conversion<Object, T> read) {
        Args.given(read, "read");
        return new MixedCodec<>(
                this, unchecked(read, "decode", QuorateException::undecodable).compose(MixedCodec::convert));
    }

    /**
     * Like {@link #orData(Conversion)}, but reads data with another codec.
     *
     * @param reader a codec of data, such as {@link #record} or {@link #deadLetter}
     * @return the codec
     * @throws QuorateException if this codec stores data itself
     */
    default Codec<T> orData(Codec<T> reader) {
        Args.given(reader, "reader");
        return new MixedCodec<>(this, data -> Bytes.read(reader, data));
    }

    private static <A, B> Function<A, B> unchecked(
            Conversion<A, B> conversion, String verb, BiFunction<String, Throwable, QuorateException> wrap) {
        return value -> {
            try {
                return conversion.apply(value);
            } catch (RuntimeException failure) {
                throw failure;
            } catch (InterruptedException interrupt) {
                Thread.currentThread().interrupt();
                throw QuorateException.of(interrupt);
            } catch (Exception failure) {
                throw wrap.apply("The codec cannot " + verb + " this value; fix one of them. " + failure, failure);
            }
        };
    }

    /**
     * Creates a codec from two functions, which may throw checked exceptions as in {@link #asChecked}.
     *
     * @param read converts from bytes
     * @param write converts to bytes
     * @param <T> the type of the values
     * @return the codec
     */
    static <T> Codec<T> of(Conversion<byte[], T> read, Conversion<T, byte[]> write) {
        return bytes().asChecked(read, write);
    }

    /**
     * Stores values as Clojure data instead of bytes, as do the codecs derived from this one. {@link Edn} lists the
     * types. Called directly, it converts to and from EDN text in UTF-8. A sorted map or set in natural order comes
     * back sorted, one with a comparator is refused, and the others come back in no particular order.
     * The state of a {@link ReplicatedState} keeps the classes and the order of the JDK's usual collections.
     *
     * @return the codec
     */
    static Codec<Object> edn() {
        return EdnCodec.ofData();
    }

    /**
     * Stores records as Clojure maps, like {@link #edn}: the component {@code unitPrice} becomes {@code :unit-price},
     * and the enum constant {@code ON_HOLD} becomes {@code :on-hold}. Reading ignores unknown keys; a missing key is
     * null or an empty {@code Optional}, and an error for a primitive. A {@code Set} or {@code Map} loses its order; a
     * {@code SequencedSet} or {@code SequencedMap} keeps it. The state of a {@link ReplicatedState} has
     * {@linkplain ReplicatedState.Builder#codec stricter rules}.
     *
     * <p>A value of a sealed interface is tagged with the simple name of its record or enum: {@code new HoldSeat(1)}
     * becomes {@code {:hold-seat {:seat 1}}}. So renaming a case changes the stored data, but moving it to another
     * package or a nested sealed interface does not. A case that this code lacks is
     * {@link QuorateException.Reason#UNDECODABLE}.
     *
     * <p>Old and new versions of a record can share a {@link SharedMap} or {@link SharedValue}. Comparisons ignore
     * unknown keys, and updates that are given or compare the old value keep them, as does a {@code put} or {@code set}
     * in a transaction that has read it. Any other write keeps them only if the record has the same {@link Id} or the
     * same components as before, or is {@link IdentifiedByKey}; otherwise it replaces the value outright.
     *
     * <p>Nested records are matched by component or map key, and in lists and sets by their id or else by all known
     * components. So an element without an id loses its unknown keys when it is edited, as does a record that moves to
     * another key. They do follow a record to another component of the same type. To drop keys deliberately, declare
     * them {@link Retired}, or remove the value before you write it.
     *
     * @param type a record, or a sealed interface of records, enums and further such interfaces. Components may be
     *     those, primitives, strings, numbers, byte arrays, UUIDs, URIs, {@code java.time} values, and any
     *     {@code Optional}, {@code List}, {@code Set}, {@code Map}, {@code SequencedCollection}, {@code SequencedSet}
     *     or {@code SequencedMap} of these
     * @param <T> the type of the values
     * @return the codec
     * @throws QuorateException if a component has another type, or two cases have the same simple name
     */
    static <T> Codec<T> record(Class<T> type) {
        Args.given(type, "type");
        return RecordMapper.codec(type);
    }

    /**
     * Reads the letters of a dead-letter queue that is opened by name, such as one of
     * {@link QueueOption#deadLettersTo}. {@link JobQueue#deadLetters} needs no codec.
     *
     * @param jobs the codec of the queue in which the jobs failed
     * @param <T> the type of the jobs
     * @return the codec
     */
    static <T> Codec<DeadLetter<T>> deadLetter(Codec<T> jobs) {
        Args.given(jobs, "jobs");
        return LetterCodecs.of(jobs);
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
        return text().as(Codec::parseNumber, number -> Long.toString(number));
    }

    private static Long parseNumber(String text) {
        try {
            return Long.valueOf(text);
        } catch (NumberFormatException quotesTheValue) {
            throw new NumberFormatException("The value is not a 64-bit integer; read it with the codec that wrote it.");
        }
    }
}
