package quorate.java;

import clojure.lang.IFn;
import java.util.function.Supplier;

/**
 * Converts between values and EDN text, the notation of keys in {@link KvStore#edn}. Nothing is ever evaluated.
 *
 * <pre>{@code
 * String key = Edn.write(List.of(Edn.keyword("user"), name));    // [:user "ann"], with the name safely quoted
 * }</pre>
 */
public final class Edn {
    private static final IFn READ = Clj.function("quorate.impl.codec", "read-text");
    private static final IFn WRITE = Clj.function("quorate.impl.codec", "text-bytes");
    private static final IFn WRITE_ANY_ORDER = Clj.function("quorate.impl.codec", "text-bytes-in-any-order");
    private static final IFn KEYWORD = Clj.function("clojure.core", "keyword");

    private static final ScopedValue<Boolean> ANY_ORDER = ScopedValue.newInstance();

    private Edn() {}

    /**
     * Parses EDN text.
     *
     * @param text exactly one value
     * @return null, a scalar such as a {@code Long}, {@code String} or {@link #keyword}, or an immutable {@code List},
     *     {@code Set} or {@code Map}
     * @throws QuorateException if the text is malformed
     */
    public static Object read(String text) {
        Args.given(text, "text");
        return parse(Bytes.utf8(text));
    }

    /**
     * Prints a value as EDN text.
     *
     * @param value null, a string, number, boolean, keyword, UUID, URI, byte array or {@code java.time} value, or a
     *     list, set or map of these
     * @return text that {@link #read} accepts
     * @throws QuorateException if the value contains another type, or a sorted map or set with a comparator
     */
    public static String write(Object value) {
        return Bytes.text(print(value));
    }

    /**
     * Returns a keyword, the usual type of Clojure's names and map keys.
     *
     * @param name without the colon, such as {@code id} or {@code order/id}
     * @return the keyword
     */
    public static Object keyword(String name) {
        Args.given(name, "name");
        if (name.startsWith(":")) {
            throw QuorateException.invalid("Pass the name of the keyword " + name + " without its colon.");
        }
        return KEYWORD.invoke(name);
    }

    static Object parse(byte[] utf8) {
        // The reader would silently replace malformed bytes.
        Bytes.text(utf8);
        try {
            return Clj.call(() -> READ.invoke(utf8));
        } catch (QuorateException malformed) {
            throw QuorateException.invalid(
                    "Invalid EDN; build it with Edn.write. " + malformed.getMessage(), malformed.getCause());
        } catch (StackOverflowError deep) {
            throw QuorateException.invalid("The EDN text is nested too deeply; flatten the value.");
        }
    }

    static byte[] print(Object value) {
        return (byte[]) Clj.call(() -> (ANY_ORDER.isBound() ? WRITE_ANY_ORDER : WRITE).invoke(value));
    }

    /** The result of {@code encode}, in which a collection with a comparator loses that instead of being refused. */
    static Object inAnyOrder(Supplier<Object> encode) {
        try {
            return encode.get();
        } catch (QuorateException refused) {
            // Only now, so that the usual value costs no binding.
            return ScopedValue.where(ANY_ORDER, true).call(encode::get);
        }
    }

    /** The value as other processes will read it, sharing nothing mutable with the original. */
    static Object copy(Object value) {
        return parse(print(value));
    }
}
