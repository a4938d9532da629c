package quorate.spring;

import com.fasterxml.jackson.annotation.JsonIgnoreProperties;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.Supplier;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import tools.jackson.core.JacksonException;
import tools.jackson.databind.AnnotationIntrospector;
import tools.jackson.databind.BeanDescription;
import tools.jackson.databind.DeserializationConfig;
import tools.jackson.databind.JavaType;
import tools.jackson.databind.MapperFeature;
import tools.jackson.databind.ObjectWriter;
import tools.jackson.databind.PropertyName;
import tools.jackson.databind.PropertyNamingStrategies;
import tools.jackson.databind.PropertyNamingStrategy;
import tools.jackson.databind.SerializationFeature;
import tools.jackson.databind.cfg.MapperConfig;
import tools.jackson.databind.introspect.Annotated;
import tools.jackson.databind.introspect.AnnotatedField;
import tools.jackson.databind.introspect.AnnotatedMethod;
import tools.jackson.databind.introspect.AnnotatedParameter;
import tools.jackson.databind.introspect.ClassIntrospector;
import tools.jackson.databind.introspect.NopAnnotationIntrospector;
import tools.jackson.databind.json.JsonMapper;

/** The JSON codecs. Only this class and {@link JacksonTrees} need Jackson. */
final class JacksonCodecs implements QuorateCodecs {
    private static final Log LOG = LogFactory.getLog(JacksonCodecs.class);

    private final Map<Class<?>, JsonClass> classes = new ConcurrentHashMap<>();
    private final JsonMapper mapper;
    private final JacksonCodecs forData;

    /** {@code dataMapper} is null if {@code mapper} is that already. */
    private JacksonCodecs(JsonMapper mapper, JsonMapper dataMapper) {
        this.mapper = mapper;
        forData = dataMapper == null ? this : new JacksonCodecs(dataMapper, null);
    }

    private static JsonMapper dataMapper(JsonMapper mapper) {
        NormalizedNames names = new NormalizedNames(mapper.deserializationConfig().getPropertyNamingStrategy());
        return mapper.rebuild()
                .propertyNamingStrategy(names)
                .annotationIntrospector(names.withAliases(mapper.deserializationConfig().getAnnotationIntrospector()))
                .enable(MapperFeature.ALLOW_EXPLICIT_PROPERTY_RENAMING)
                .build();
    }

    static QuorateCodecs from(BeanFactory beans) {
        JsonMapper mapper = beans.getBeanProvider(JsonMapper.class).getIfAvailable(() -> defaultMapper(beans));
        return new JacksonCodecs(mapper, dataMapper(mapper));
    }

    /** The same codecs, for the names that values have when they are stored as data. */
    JacksonCodecs forData() {
        return forData;
    }

    /** It must not replace a mapper of Jackson 2, whose settings may have shaped the values that are stored. */
    private static JsonMapper defaultMapper(BeanFactory beans) {
        String jackson2 = "com.fasterxml.jackson.databind.ObjectMapper";
        ClassLoader loader = JacksonCodecs.class.getClassLoader();
        if (ClassUtils.isPresent(jackson2, loader)
                && beans.getBeanProvider(ClassUtils.resolveClassName(jackson2, loader)).iterator().hasNext()) {
            throw new SetupException(
                    "Quorate stores JSON with Jackson 3, but the application has only a mapper of Jackson 2.",
                    "Add spring-boot-starter-jackson or a JsonMapper bean, with the same names and formats,"
                            + " or define a QuorateCodecs bean.");
        }
        return JsonMapper.builder().findAndAddModules().build();
    }

    @Override
    public Codec<?> forType(Type type) {
        return new JsonCodec(this, type).orData(new JsonDataReader(this, type)::read);
    }

    Object read(byte[] json, Type type) throws IOException {
        return checked(() -> mapper.readValue(json, mapper.constructType(type)));
    }

    /** Reads what {@link Codec#orData(Codec.Conversion)} passes. */
    Object readData(Object data, Type type) throws IOException {
        return forData.read(writeData(data), type);
    }

    byte[] writeData(Object data) throws IOException {
        return checked(() -> mapper.writeValueAsBytes(data));
    }

    byte[] write(Object value, Type type) throws IOException {
        return checked(() -> writer(value, type).writeValueAsBytes(value));
    }

    /**
     * The declared type has the type ids, also those of type arguments. The value's class has all its properties, which
     * Jackson would cut down to those of the declared class.
     */
    private ObjectWriter writer(Object value, Type type) {
        JavaType declared = mapper.constructType(type);
        boolean open = declared.isAbstract() || declared.isJavaLangObject();
        if (declared.isContainerType() || open && mapper.serializationConfig().getDefaultTyper(declared) != null) {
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

    JsonTree writeTree(Object value, Type type) throws IOException {
        return checked(() -> JacksonTrees.write(mapper, writer(value, type), value));
    }

    /** Returns the root of a {@link JsonTree}. */
    Object parse(byte[] json) throws IOException {
        return checked(() -> JacksonTrees.parse(mapper, json));
    }

    byte[] print(Object tree) throws IOException {
        return checked(() -> JacksonTrees.print(mapper, tree));
    }

    JsonClass describe(Class<?> type) {
        return classes.computeIfAbsent(type, _ -> {
            try {
                return introspect(type);
            } catch (RuntimeException notABean) {
                // A class with a serializer of its own may have conflicting accessors.
                LOG.debug("Jackson cannot list the properties of " + type.getName() + ".", notABean);
                return new JsonClass(type, List.of(), Set.of());
            }
        });
    }

    private JsonClass introspect(Class<?> type) {
        DeserializationConfig config = mapper.deserializationConfig();
        JavaType target = mapper.constructType(type);
        ClassIntrospector reading = config.classIntrospectorInstance().forOperation(config);
        ClassIntrospector writing = config.classIntrospectorInstance().forOperation(mapper.serializationConfig());
        BeanDescription read = reading.introspectForDeserialization(target, reading.introspectClassAnnotations(target));
        BeanDescription written =
                writing.introspectForSerialization(target, writing.introspectClassAnnotations(target));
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
                member == null ? null : config.getAnnotationIntrospector().findPropertyAliases(config, member);
        return names == null ? List.of() : names.stream().map(PropertyName::getSimpleName).toList();
    }

    /** A codec turns only checked exceptions into a QuorateException, and Jackson's are unchecked. */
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
