package quorate.spring;

import java.io.IOException;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import quorate.java.Codec;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.AnnotationIntrospector;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.PropertyName;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.PropertyNamingStrategy;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotatedField;
import tools.jackson.databind.introspect.AnnotatedMethod;
import tools.jackson.databind.introspect.AnnotatedParameter;
import tools.jackson.databind.introspect.NopAnnotationIntrospector;
import tools.jackson.databind.json.JsonMapper;

/** JSON codecs for Jackson 3. */
final class Jackson3Codecs implements QuorateCodecs {
    private final JsonMapper mapper;
    private final JsonMapper dataMapper;

    private Jackson3Codecs(JsonMapper mapper) {
        this.mapper = mapper;
        NormalizedNames names = new NormalizedNames(mapper.deserializationConfig().getPropertyNamingStrategy());
        dataMapper = mapper.rebuild()
                .propertyNamingStrategy(names)
                .annotationIntrospector(names.withAliases(mapper.deserializationConfig().getAnnotationIntrospector()))
                .enable(MapperFeature.ALLOW_EXPLICIT_PROPERTY_RENAMING)
                .build();
    }

    static boolean hasMapper(BeanFactory beans) {
        return beans.getBeanProvider(JsonMapper.class).stream().findAny().isPresent();
    }

    static QuorateCodecs from(BeanFactory beans) {
        return new Jackson3Codecs(beans.getBeanProvider(JsonMapper.class)
                .getIfAvailable(() -> JsonMapper.builder().findAndAddModules().build()));
    }

    @Override
    public Codec<?> forType(Type type) {
        JavaType target = mapper.constructType(type);
        return Codec.<Object>of(
                        bytes -> checked(() -> mapper.readValue(bytes, target)),
                        value -> checked(() -> write(target, value)))
                .orData(data -> checked(() -> dataMapper.readValue(mapper.writeValueAsBytes(data), target)));
    }

    /** Only a container is written as its declared type, which has the type ids of its elements. */
    private byte[] write(JavaType target, Object value) {
        return (target.isContainerType() ? mapper.writerFor(target) : mapper.writer()).writeValueAsBytes(value);
    }

    /** A codec turns only checked exceptions into a QuorateException, and those of Jackson 3 are unchecked. */
    private static <T> T checked(Supplier<T> conversion) throws IOException {
        try {
            return conversion.get();
        } catch (JacksonException failure) {
            throw new IOException(failure.getOriginalMessage(), failure);
        }
    }

    /** Expects the names that the application's own strategy gives, as {@code format=json} has stored them. */
    private static final class NormalizedNames extends PropertyNamingStrategy {
        private static final long serialVersionUID = 1;

        private final PropertyNamingStrategy own;
        private final transient Map<Annotated, List<String>> originals = new ConcurrentHashMap<>();

        NormalizedNames(PropertyNamingStrategy own) {
            this.own = own == null ? PropertyNamingStrategies.LOWER_CAMEL_CASE : own;
        }

        private String rename(Annotated member, String name, String ownName) {
            String normalized = JsonCodecs.normalized(ownName);
            originals.put(member, Stream.of(name, ownName).distinct().filter(n -> !n.equals(normalized)).toList());
            return normalized;
        }

        /** Also accepts the names from before the renaming, which a Clojure program may have used. */
        AnnotationIntrospector withAliases(AnnotationIntrospector annotations) {
            AnnotationIntrospector aliases = new NopAnnotationIntrospector() {
                private static final long serialVersionUID = 1;

                @Override
                public List<PropertyName> findPropertyAliases(MapperConfig<?> config, Annotated member) {
                    List<PropertyName> declared = annotations.findPropertyAliases(config, member);
                    List<PropertyName> all = new ArrayList<>(declared == null ? List.of() : declared);
                    originals.getOrDefault(member, List.of()).forEach(name -> all.add(PropertyName.construct(name)));
                    return all;
                }
            };
            return AnnotationIntrospector.pair(aliases, annotations);
        }

        @Override
        public String nameForField(MapperConfig<?> config, AnnotatedField field, String name) {
            return rename(field, name, own.nameForField(config, field, name));
        }

        @Override
        public String nameForGetterMethod(MapperConfig<?> config, AnnotatedMethod method, String name) {
            return rename(method, name, own.nameForGetterMethod(config, method, name));
        }

        @Override
        public String nameForSetterMethod(MapperConfig<?> config, AnnotatedMethod method, String name) {
            return rename(method, name, own.nameForSetterMethod(config, method, name));
        }

        @Override
        public String nameForConstructorParameter(MapperConfig<?> config, AnnotatedParameter parameter, String name) {
            return rename(parameter, name, own.nameForConstructorParameter(config, parameter, name));
        }
    }
}
