package quorate.spring;

import java.io.IOException;
import java.lang.reflect.Type;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import quorate.java.Codec;

/** The JSON codecs. A subclass supplies only the calls that differ between versions of Jackson. */
abstract class JacksonCodecs implements QuorateCodecs {
    private static final Log LOG = LogFactory.getLog(JacksonCodecs.class);

    private final Map<Class<?>, JsonClass> classes = new ConcurrentHashMap<>();

    @Override
    public final Codec<?> forType(Type type) {
        return new JsonCodec(this, type).orData(new JsonDataReader(this, type)::read);
    }

    abstract Object read(byte[] json, Type type) throws IOException;

    /** Reads what {@link Codec#orData(Codec.Conversion)} passes. */
    abstract Object readData(Object data, Type type) throws IOException;

    abstract byte[] write(Object value, Type type) throws IOException;

    abstract JsonTree writeTree(Object value, Type type) throws IOException;

    /** Returns the root of a {@link JsonTree}. */
    abstract Object parse(byte[] json) throws IOException;

    abstract byte[] print(Object tree) throws IOException;

    /** A mapper of Jackson 2 may be one for another format, such as XML. */
    abstract boolean writesJson();

    abstract JsonClass introspect(Class<?> type);

    final JsonClass describe(Class<?> type) {
        return classes.computeIfAbsent(type, absent -> {
            try {
                return introspect(type);
            } catch (RuntimeException notABean) {
                // A class with a serializer of its own may have conflicting accessors.
                LOG.debug("Jackson cannot list the properties of " + type.getName() + ".", notABean);
                return new JsonClass(type, List.of(), Set.of());
            }
        });
    }
}
