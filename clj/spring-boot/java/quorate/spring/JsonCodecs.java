package quorate.spring;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.lang.reflect.WildcardType;
import java.util.Locale;
import java.util.function.Supplier;
import java.util.regex.Pattern;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.ClassUtils;
import org.springframework.util.function.SingletonSupplier;
import quorate.java.Codec;
import quorate.java.DeadLetter;

/** The default codecs. Jackson is looked up on first use, so an application that stores no JSON does not need it. */
final class JsonCodecs implements QuorateCodecs {
    private static final Pattern NORMALIZED_FIELD = Pattern.compile("[a-z][\\w-]*");
    private static final Pattern WORD_BOUNDARY = Pattern.compile("(?<=[a-z0-9])(?=[A-Z])|-");

    private final Supplier<QuorateCodecs> jackson;

    JsonCodecs(BeanFactory beans) {
        jackson = SingletonSupplier.of(() -> findJackson(beans));
    }

    @Override
    public Codec<?> forType(Type type) {
        if (type == byte[].class) {
            return Codec.bytes();
        }
        if (type == String.class) {
            return Codec.text().orData(String.class::cast);
        }
        Codec<?> json = jackson.get().forType(type);
        if (type instanceof ParameterizedType generic && generic.getRawType() == DeadLetter.class) {
            Type job = generic.getActualTypeArguments()[0];
            job = job instanceof WildcardType wildcard ? wildcard.getUpperBounds()[0] : job;
            // A job of no particular type need not be JSON, and stays as the HTTP API shows it.
            return job == Object.class ? json : orLetters(json, forType(job));
        }
        return json;
    }

    /** The cluster writes a letter as data, around the job's own bytes. */
    @SuppressWarnings("unchecked")
    private static <T> Codec<?> orLetters(Codec<?> json, Codec<T> jobs) {
        return ((Codec<DeadLetter<T>>) json).orData(Codec.deadLetter(jobs));
    }

    private static QuorateCodecs findJackson(BeanFactory beans) {
        if (!ClassUtils.isPresent("tools.jackson.databind.json.JsonMapper", JsonCodecs.class.getClassLoader())) {
            throw new SetupException(
                    "Quorate needs Jackson 3 to store values as JSON.",
                    "Add spring-boot-starter-jackson, or define a QuorateCodecs bean.");
        }
        return JacksonCodecs.from(beans);
    }

    /** The name that a field has after it was posted with {@code format=json}. See {@link Codec#orData}. */
    static String normalized(String field) {
        return NORMALIZED_FIELD.matcher(field).matches()
                ? WORD_BOUNDARY.matcher(field).replaceAll("_").toLowerCase(Locale.ROOT)
                : field;
    }
}
