package quorate.spring;

import java.io.ByteArrayOutputStream;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import tools.jackson.core.JsonGenerator;
import tools.jackson.core.JsonParser;
import tools.jackson.core.JsonToken;
import tools.jackson.core.util.JsonGeneratorDelegate;
import tools.jackson.databind.ObjectMapper;
import tools.jackson.databind.ObjectWriter;

/** Reads and writes a {@link JsonTree}. */
final class JacksonTrees {
    private JacksonTrees() {}

    static JsonTree write(ObjectMapper mapper, ObjectWriter writer, Object value) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        Map<String, Class<?>> classes = new HashMap<>();
        try (JsonGenerator generator = new Observer(writer.createGenerator(out), classes)) {
            writer.writeValue(generator, value);
        }
        return new JsonTree(parse(mapper, out.toByteArray()), classes);
    }

    /** Notes the class from which each object and array is written. */
    private static final class Observer extends JsonGeneratorDelegate {
        private final Map<String, Class<?>> classes;

        Observer(JsonGenerator generator, Map<String, Class<?>> classes) {
            super(generator, false);
            this.classes = classes;
        }

        private JsonGenerator note(Object source) {
            if (source != null) {
                classes.put(streamWriteContext().getParent().pathAsPointer().toString(), source.getClass());
            }
            return this;
        }

        @Override
        public JsonGenerator writeStartObject(Object source) {
            super.writeStartObject(source);
            return note(source);
        }

        @Override
        public JsonGenerator writeStartObject(Object source, int size) {
            super.writeStartObject(source, size);
            return note(source);
        }

        @Override
        public JsonGenerator writeStartArray(Object source) {
            super.writeStartArray(source);
            return note(source);
        }

        @Override
        public JsonGenerator writeStartArray(Object source, int size) {
            super.writeStartArray(source, size);
            return note(source);
        }
    }

    static Object parse(ObjectMapper mapper, byte[] json) {
        try (JsonParser parser = mapper.createParser(json)) {
            parser.nextToken();
            return parse(parser);
        }
    }

    private static Object parse(JsonParser parser) {
        if (parser.hasToken(JsonToken.START_OBJECT)) {
            Map<String, Object> members = new LinkedHashMap<>();
            while (parser.nextToken() != JsonToken.END_OBJECT) {
                String name = parser.currentName();
                parser.nextToken();
                members.put(name, parse(parser));
            }
            return members;
        }
        if (parser.hasToken(JsonToken.START_ARRAY)) {
            List<Object> elements = new ArrayList<>();
            while (parser.nextToken() != JsonToken.END_ARRAY) {
                elements.add(parse(parser));
            }
            return elements;
        }
        if (parser.hasToken(JsonToken.VALUE_NULL)) {
            return null;
        }
        return parser.hasToken(JsonToken.VALUE_STRING) ? parser.getString() : new JsonTree.Literal(parser.getString());
    }

    static byte[] print(ObjectMapper mapper, Object tree) {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        try (JsonGenerator generator = mapper.createGenerator(out)) {
            print(generator, tree);
        }
        return out.toByteArray();
    }

    private static void print(JsonGenerator generator, Object tree) {
        switch (tree) {
            case Map<?, ?> members -> {
                generator.writeStartObject();
                members.forEach((name, value) -> print(generator.writeName((String) name), value));
                generator.writeEndObject();
            }
            case List<?> elements -> {
                generator.writeStartArray();
                elements.forEach(element -> print(generator, element));
                generator.writeEndArray();
            }
            case JsonTree.Literal(String text) -> generator.writeRawValue(text);
            case null -> generator.writeNull();
            default -> generator.writeString((String) tree);
        }
    }
}
