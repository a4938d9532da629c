package app;

import static org.junit.jupiter.api.Assertions.assertAll;

import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.function.ThrowingConsumer;
import org.springframework.beans.BeanUtils;
import org.springframework.beans.factory.support.StaticListableBeanFactory;
import org.springframework.boot.SpringBootVersion;
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.expression.spel.standard.SpelExpressionParser;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import quorate.java.DeadLetter;
import quorate.java.JobQueue;
import quorate.java.SharedMap;
import quorate.spring.QuorateCodecs;

/** The codecs that map a type's fields, and so make the promises of "Changing a record" in docs/java.md. */
final class ShippedCodecs {
    /** By the class that adapts a version of Jackson, its package. */
    static final Map<String, String> JACKSONS =
            Map.of("Jackson2Codecs", "com.fasterxml.jackson.databind", "Jackson3Codecs", "tools.jackson.databind");

    private static final String SNAKE_CASE = ".propertyNamingStrategy(T(JACKSON.PropertyNamingStrategies).SNAKE_CASE)";

    /** One implementation, with a map and queues of its own. */
    record Subject(String name, QuorateCodecs codecs, String place) {
        Subject(String name, QuorateCodecs codecs) {
            this(name, codecs, UUID.randomUUID().toString());
        }

        <T> SharedMap<T> map(Class<T> type) {
            return map(codecs.of(type));
        }

        <T> SharedMap<T> map(Codec<T> codec) {
            return Apps.STORE.map(place, codec);
        }

        <T> JobQueue<T> letters(Codec<T> codec) {
            return Apps.STORE.queue(place + "-letters", codec);
        }
    }

    private ShippedCodecs() {}

    static void forAll(ThrowingConsumer<Subject> test) {
        List<Subject> all = new ArrayList<>(json());
        all.add(new Subject("Codec.record", ShippedCodecs::record));
        for (Subject plain : List.copyOf(all)) {
            all.add(new Subject(plain.name() + ", derived", type -> derived(plain, type)));
        }
        run(all, test);
    }

    static void forJson(ThrowingConsumer<Subject> test) {
        run(json(), test);
    }

    /** {@code settings} are calls on a mapper's builder, in which JACKSON stands for its package. */
    static void forJson(String settings, ThrowingConsumer<Subject> test) {
        run(json(settings), test);
    }

    private static void run(List<Subject> subjects, ThrowingConsumer<Subject> test) {
        assertAll(subjects.stream().<Executable>map(subject -> () -> {
            try {
                test.accept(subject);
            } catch (AssertionError | RuntimeException failure) {
                throw new AssertionError(subject.name() + ": " + failure, failure);
            }
        }));
    }

    private static Codec<?> record(Type type) {
        return type instanceof ParameterizedType generic && generic.getRawType() == DeadLetter.class
                ? Codec.deadLetter(record(generic.getActualTypeArguments()[0]))
                : Codec.record(((Class<?>) type).asSubclass(Record.class));
    }

    private static Codec<Object> derived(Subject subject, Type type) {
        return subject.codecs().<Object>of(ParameterizedTypeReference.forType(type)).as(x -> x, x -> x);
    }

    private static List<Subject> json() {
        List<Subject> all = new ArrayList<>(json(""));
        all.addAll(json(SNAKE_CASE));
        return all;
    }

    /** By reflection, because Jackson 3 is on the class path only with Boot 4. */
    private static List<Subject> json(String settings) {
        return JACKSONS.keySet().stream()
                .filter(name -> !(name.equals("Jackson3Codecs") && SpringBootVersion.getVersion().startsWith("3.")))
                .map(name -> new Subject(name + settings, starterCodecs(JACKSONS.get(name), settings)))
                .toList();
    }

    /** The starter chooses the version of Jackson that has a mapper bean. */
    private static QuorateCodecs starterCodecs(String jackson, String settings) {
        String expression = "T(JACKSON.json.JsonMapper).builder()"
                + ".disable(T(JACKSON.DeserializationFeature).FAIL_ON_UNKNOWN_PROPERTIES)" + settings + ".build()";
        Object mapper = new SpelExpressionParser().parseExpression(expression.replace("JACKSON", jackson)).getValue();
        var constructor = ClassUtils.resolveClassName("quorate.spring.JsonCodecs", null).getDeclaredConstructors()[0];
        var beans = new StaticListableBeanFactory(Map.of("mapper", mapper));
        return (QuorateCodecs) BeanUtils.instantiateClass(constructor, beans);
    }
}
