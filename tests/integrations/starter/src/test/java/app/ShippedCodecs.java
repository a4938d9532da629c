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
import org.springframework.core.ParameterizedTypeReference;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import quorate.java.DeadLetter;
import quorate.java.JobQueue;
import quorate.java.SharedMap;
import quorate.spring.QuorateCodecs;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.json.JsonMapper;

/** The codecs that map a type's fields, and so make the promises of "Changing a record" in docs/java.md. */
final class ShippedCodecs {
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

    static void forJson(JsonMapper mapper, ThrowingConsumer<Subject> test) {
        run(List.of(json("JSON", mapper)), test);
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
        JsonMapper snakeCase = JsonMapper.builder().propertyNamingStrategy(PropertyNamingStrategies.SNAKE_CASE).build();
        return List.of(json("JSON", new JsonMapper()), json("JSON in snake case", snakeCase));
    }

    private static Subject json(String name, JsonMapper mapper) {
        var constructor = ClassUtils.resolveClassName("quorate.spring.JsonCodecs", null).getDeclaredConstructors()[0];
        var beans = new StaticListableBeanFactory(Map.of("mapper", mapper));
        return new Subject(name, (QuorateCodecs) BeanUtils.instantiateClass(constructor, beans));
    }
}
