package quorate.spring;

import com.fasterxml.jackson.databind.AnnotationIntrospector;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.PropertyName;
import com.fasterxml.jackson.databind.PropertyNamingStrategies;
import com.fasterxml.jackson.databind.PropertyNamingStrategy;
import com.fasterxml.jackson.databind.SerializationFeature;
import com.fasterxml.jackson.databind.cfg.MapperConfig;
import com.fasterxml.jackson.databind.introspect.Annotated;
import com.fasterxml.jackson.databind.introspect.AnnotatedField;
import com.fasterxml.jackson.databind.introspect.AnnotatedMethod;
import com.fasterxml.jackson.databind.introspect.AnnotatedParameter;
import com.fasterxml.jackson.databind.introspect.NopAnnotationIntrospector;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;
import quorate.java.Codec;

/** JSON codecs for Jackson 2. */
final class Jackson2Codecs implements QuorateCodecs {
    private final ObjectMapper mapper;
    private final ObjectMapper dataMapper;

    private Jackson2Codecs(ObjectMapper mapper) {
        this.mapper = mapper;
        dataMapper = new Copy(mapper);
        NormalizedNames names = new NormalizedNames(mapper.getDeserializationConfig().getPropertyNamingStrategy());
        dataMapper.setConfig(dataMapper
                .getDeserializationConfig()
                .with(names)
                .with(names.withAliases(mapper.getDeserializationConfig().getAnnotationIntrospector()))
                .with(MapperFeature.ALLOW_EXPLICIT_PROPERTY_RENAMING));
    }

    static boolean hasMapper(BeanFactory beans) {
        return beans.getBeanProvider(ObjectMapper.class).stream().findAny().isPresent();
    }

    /** Boot 3 has no mapper without spring-web. The substitute has the same defaults. */
    static QuorateCodecs from(BeanFactory beans) {
        return new Jackson2Codecs(beans.getBeanProvider(ObjectMapper.class).getIfAvailable(() -> new ObjectMapper()
                .findAndRegisterModules()
                .disable(DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                .disable(SerializationFeature.WRITE_DATES_AS_TIMESTAMPS)
                .disable(SerializationFeature.WRITE_DURATIONS_AS_TIMESTAMPS)));
    }

    @Override
    public Codec<?> forType(Type type) {
        JavaType target = mapper.constructType(type);
        return Codec.<Object>of(bytes -> mapper.readValue(bytes, target), value -> write(target, value))
                .orData(data -> dataMapper.readValue(mapper.writeValueAsBytes(data), target));
    }

    /** Only a container is written as its declared type, which has the type ids of its elements. */
    private byte[] write(JavaType target, Object value) throws IOException {
        return (target.isContainerType() ? mapper.writerFor(target) : mapper.writer()).writeValueAsBytes(value);
    }

    /** The method {@code copy} throws for a subclass that does not override it. */
    private static final class Copy extends ObjectMapper {
        private static final long serialVersionUID = 1;

        Copy(ObjectMapper original) {
            super(original);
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
                public List<PropertyName> findPropertyAliases(Annotated member) {
                    List<PropertyName> declared = annotations.findPropertyAliases(member);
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
