package quorate.java;

import java.util.function.Function;

/**
 * A codec whose values are stored as Clojure data instead of bytes. Used directly, it reads and writes EDN text.
 *
 * @param forState makes the variant for the state in a snapshot or, given null, in a digest; null if there is none
 */
record EdnCodec<T>(
        Function<Object, T> fromData,
        Function<T, Object> toData,
        UnknownFields unknown,
        Function<StateRules, Codec<T>> forState)
        implements Codec<T> {
    /** A state needs no copy: snapshots and digests read it as it is, so it keeps its types and its order. */
    private static final Codec<Object> OF_STATE =
            new EdnCodec<>(Function.identity(), Function.identity(), UnknownFields.NONE, null);

    /** See {@link Codec#edn}. */
    static Codec<Object> ofData() {
        return new EdnCodec<>(Unshared::of, Edn::copy, UnknownFields.NONE, _ -> OF_STATE);
    }

    @Override
    public byte[] encode(T value) {
        return Edn.print(toData.apply(value));
    }

    @Override
    public byte[] keepUnknownFields(byte[] stored, byte[] encoded) {
        Args.given(stored, "stored");
        Args.given(encoded, "encoded");
        Object data = Undecodable.orNull(() -> Edn.parse(stored));
        return unknown.in(data) ? Edn.print(unknown.keep(data, Edn.parse(encoded))) : encoded;
    }

    @Override
    public boolean isSameRecord(byte[] stored, byte[] encoded) {
        Args.given(stored, "stored");
        Args.given(encoded, "encoded");
        return unknown.sameRecord(Undecodable.orNull(() -> Edn.parse(stored)), Edn.parse(encoded));
    }

    @Override
    public T decode(byte[] bytes) {
        return fromData.apply(Edn.parse(bytes));
    }

    @Override
    public <U> Codec<U> as(Function<T, U> read, Function<U, T> write) {
        Args.given(read, "read");
        Args.given(write, "write");
        return new EdnCodec<>(
                fromData.andThen(read),
                write.andThen(toData),
                unknown,
                forState == null ? null : rules -> forState.apply(rules).as(read, write));
    }
}
