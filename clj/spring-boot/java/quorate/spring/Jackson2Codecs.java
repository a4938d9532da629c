package quorate.spring;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.databind.AnnotationIntrospector;
import com.fasterxml.jackson.databind.BeanDescription;
import com.fasterxml.jackson.databind.DeserializationConfig;
import com.fasterxml.jackson.databind.DeserializationFeature;
import com.fasterxml.jackson.databind.JavaType;
import com.fasterxml.jackson.databind.MapperFeature;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectWriter;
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
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.stream.Stream;
import org.springframework.beans.factory.BeanFactory;

/** JSON codecs for Jackson 2. */
final class Jackson2Codecs extends JacksonCodecs {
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
    Object read(byte[] json, Type type) throws IOException {
        return mapper.readValue(json, mapper.constructType(type));
    }

    @Override
    Object readData(Object data, Type type) throws IOException {
        return dataMapper.readValue(mapper.writeValueAsBytes(data), mapper.constructType(type));
    }

    @Override
    byte[] write(Object value, Type type) throws IOException {
        return writer(value, type).writeValueAsBytes(value);
    }

    /**
     * The declared type has the type ids, also those of type arguments. The value's class has all its properties, which
     * Jackson would cut down to those of the declared class.
     */
    private ObjectWriter writer(Object value, Type type) {
        JavaType declared = mapper.constructType(type);
        boolean open = declared.isAbstract() || declared.isJavaLangObject();
        if (declared.isContainerType() || open && mapper.getSerializationConfig().getDefaultTyper(declared) != null) {
            return mapper.writerFor(declared);
        }
        if (!declared.hasGenericTypes()) {
            return mapper.writer();
        }
        // A serializer that is fetched eagerly forgets the type arguments of a polymorphic value.
        return mapper.writer()
                .without(SerializationFeature.EAGER_SERIALIZER_FETCH)
                .forType(mapper.getTypeFactory().constructSpecializedType(declared, value.getClass(), true));
    }

    @Override
    JsonTree writeTree(Object value, Type type) throws IOException {
        return Jackson2Trees.write(mapper, writer(value, type), value);
    }

    @Override
    Object parse(byte[] json) throws IOException {
        return Jackson2Trees.parse(mapper, json);
    }

    @Override
    byte[] print(Object tree) throws IOException {
        return Jackson2Trees.print(mapper, tree);
    }

    @Override
    boolean writesJson() {
        return JsonFactory.FORMAT_NAME_JSON.equals(mapper.getFactory().getFormatName());
    }

    @Override
    JsonClass introspect(Class<?> type) {
        DeserializationConfig config = mapper.getDeserializationConfig();
        BeanDescription read = config.introspect(mapper.constructType(type));
        BeanDescription written = mapper.getSerializationConfig().introspect(mapper.constructType(type));
        List<JsonClass.Property> properties = Stream.of(read, written)
                .flatMap(description -> description.findProperties().stream())
                .map(property -> new JsonClass.Property(
                        property.getName(),
                        property.getInternalName(),
                        aliases(config, property.getPrimaryMember()),
                        property.getPrimaryType(),
                        property.couldDeserialize()))
                .toList();
        Set<String> ignored = new HashSet<>(read.getIgnoredPropertyNames());
        JsonIgnoreProperties.Value listed = config.getDefaultPropertyIgnorals(type, read.getClassInfo());
        if (listed != null) {
            ignored.addAll(listed.getIgnored());
        }
        return new JsonClass(type, properties, ignored);
    }

    private static List<String> aliases(DeserializationConfig config, Annotated member) {
        List<PropertyName> names =
                member == null ? null : config.getAnnotationIntrospector().findPropertyAliases(member);
        return names == null ? List.of() : names.stream().map(PropertyName::getSimpleName).toList();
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
