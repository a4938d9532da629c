package quorate.spring;

import java.lang.reflect.Type;
import org.springframework.core.ParameterizedTypeReference;
import quorate.java.Codec;

/**
 * Provides the codecs of {@link QuorateListener} methods, and of the queues and shared data that the application opens.
 *
 * <p>The auto-configured bean stores a {@code String} as UTF-8, a {@code byte[]} unchanged, and anything else as JSON,
 * with the application's {@code JsonMapper} bean. It also reads jobs that were posted over HTTP, with or without
 * {@code format=json}, and dead letters as {@link quorate.java.DeadLetter}. Updates keep the JSON properties that a
 * type does not declare, by the rules of {@link Codec#record}.
 */
@FunctionalInterface
public interface QuorateCodecs {
    /**
     * Returns the codec for a type that is known only at run time.
     *
     * @param type a class or a parameterized type
     * @return a codec of values of that type
     */
    Codec<?> forType(Type type);

    /**
     * Returns the codec for a class.
     *
     * @param type the class
     * @param <T> the type of the values
     * @return the codec
     */
    @SuppressWarnings("unchecked")
    default <T> Codec<T> of(Class<T> type) {
        return (Codec<T>) forType(type);
    }

    /**
     * Returns the codec for a generic type, such as {@code List<Order>}.
     *
     * @param type captures the type
     * @param <T> the type of the values
     * @return the codec
     */
    @SuppressWarnings("unchecked")
    default <T> Codec<T> of(ParameterizedTypeReference<T> type) {
        return (Codec<T>) forType(type.getType());
    }
}
