package quorate.spring;

import com.fasterxml.jackson.core.JsonGenerator;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import com.fasterxml.jackson.core.util.JsonGeneratorDelegate;
import com.fasterxml.jackson.databind.ObjectMapper;
import com.fasterxml.jackson.databind.ObjectWriter;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Reads and writes a {@link JsonTree} with Jackson 2. */
final class Jackson2Trees {
    private Jackson2Trees() {}

    static JsonTree write(ObjectMapper mapper, ObjectWriter writer, Object value) throws IOException {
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

        private void note(Object source) {
            if (source != null) {
                classes.put(getOutputContext().getParent().pathAsPointer().toString(), source.getClass());
            }
        }

        @Override
        public void writeStartObject(Object source) throws IOException {
            super.writeStartObject(source);
            note(source);
        }

        @Override
        public void writeStartObject(Object source, int size) throws IOException {
            super.writeStartObject(source, size);
            note(source);
        }

        @Override
        public void writeStartArray(Object source) throws IOException {
            super.writeStartArray(source);
            note(source);
        }

        @Override
        public void writeStartArray(Object source, int size) throws IOException {
            super.writeStartArray(source, size);
            note(source);
        }
    }

    static Object parse(ObjectMapper mapper, byte[] json) throws IOException {
        try (JsonParser parser = mapper.createParser(json)) {
            parser.nextToken();
            return parse(parser);
        }
    }

    private static Object parse(JsonParser parser) throws IOException {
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
        return parser.hasToken(JsonToken.VALUE_STRING) ? parser.getText() : new JsonTree.Literal(parser.getText());
    }

    static byte[] print(ObjectMapper mapper, Object tree) throws IOException {
        ByteArrayOutputStream out = new ByteArrayOutputStream();
        try (JsonGenerator generator = mapper.createGenerator(out)) {
            print(generator, tree);
        }
        return out.toByteArray();
    }

    private static void print(JsonGenerator generator, Object tree) throws IOException {
        if (tree instanceof Map<?, ?> members) {
            generator.writeStartObject();
            for (Map.Entry<?, ?> member : members.entrySet()) {
                generator.writeFieldName((String) member.getKey());
                print(generator, member.getValue());
            }
            generator.writeEndObject();
        } else if (tree instanceof List<?> elements) {
            generator.writeStartArray();
            for (Object element : elements) {
                print(generator, element);
            }
            generator.writeEndArray();
        } else if (tree instanceof JsonTree.Literal literal) {
            generator.writeRawValue(literal.text());
        } else if (tree == null) {
            generator.writeNull();
        } else {
            generator.writeString((String) tree);
        }
    }
}
