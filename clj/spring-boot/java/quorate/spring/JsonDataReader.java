package quorate.spring;

import java.io.IOException;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.Base64;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import quorate.impl.fields.Letters;

/** Reads a value that was stored as data instead of JSON, but never a dead letter as if it were its job. */
record JsonDataReader(JacksonCodecs jackson, Type type) {
    Object read(Object data) throws IOException {
        if (!(data instanceof Letters.Plain marked)) {
            return jackson.readData(data, type);
        }
        // A mapper with default typing writes the map's class.
        Map<?, ?> letter = new LinkedHashMap<>(marked);
        Object value;
        try {
            value = jackson.readData(letter, type);
        } catch (IOException failure) {
            throw refusal(failure);
        }
        if (value != null && isJob(value, letter)) {
            throw refusal(null);
        }
        return value;
    }

    private IOException refusal(IOException cause) {
        return new IOException(
                "This value is a dead letter, not a " + type.getTypeName()
                        + ". Declare DeadLetter<T>, where T is the type of the job.",
                cause);
    }

    private boolean isJob(Object value, Map<?, ?> letter) {
        // From each spelling of a declared property to one name for it.
        Map<String, String> declared = new HashMap<>();
        for (JsonClass.Property property : jackson.describe(value.getClass()).readable()) {
            String name = JsonClass.letters(property.name());
            declared.put(name, name);
            property.aliases().forEach(alias -> declared.putIfAbsent(JsonClass.letters(alias), name));
        }
        Set<?> job = jobFields(letter.get("job"));
        return Letters.isJobType(Set.copyOf(declared.values()), names(letter.keySet(), declared), names(job, declared))
                && (missesJobField(letter, job, declared.keySet()) || !readsUndeclared(letter, declared.keySet()));
    }

    private static Set<String> names(Set<?> fields, Map<String, String> declared) {
        return fields.stream()
                .map(field -> JsonClass.letters(field.toString()))
                .map(name -> declared.getOrDefault(name, name))
                .collect(Collectors.toSet());
    }

    /** A job that was stored as bytes arrives in Base64. */
    private Set<?> jobFields(Object job) {
        try {
            Object json = job instanceof String bytes ? jackson.parse(Base64.getDecoder().decode(bytes)) : job;
            return json instanceof Map<?, ?> fields ? fields.keySet() : Set.of();
        } catch (IOException | IllegalArgumentException notJson) {
            return Set.of();
        }
    }

    /** Whether the type would read a declared property that only the job has, whatever else it accepts. */
    private boolean missesJobField(Map<?, ?> letter, Set<?> job, Set<String> declared) {
        Map<Object, Object> extended = new LinkedHashMap<>(letter);
        // The value does not matter: one of the wrong type makes a difference too.
        job.stream()
                .filter(field -> declared.contains(JsonClass.letters(field.toString())))
                .forEach(field -> extended.putIfAbsent(field, "1"));
        return !Arrays.equals(seen(extended), seen(letter));
    }

    /** Whether the type takes more from the letter than its properties say, as a custom deserializer may. */
    private boolean readsUndeclared(Map<?, ?> letter, Set<String> declared) {
        Map<Object, Object> reduced = new LinkedHashMap<>(letter);
        reduced.keySet().removeIf(field -> !declared.contains(JsonClass.letters(field.toString())));
        byte[] without = seen(reduced);
        // The second test excludes a type that fills in a random id, or the time.
        return !Arrays.equals(without, seen(letter)) && Arrays.equals(without, seen(reduced));
    }

    /** Null if the data cannot be read, or the value cannot be written. */
    private byte[] seen(Object data) {
        try {
            return jackson.write(jackson.readData(data, type), type);
        } catch (IOException | RuntimeException failure) {
            return null;
        }
    }
}
