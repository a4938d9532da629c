package quorate.spring;

import java.lang.reflect.RecordComponent;
import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.core.annotation.AnnotationUtils;
import quorate.java.Codec;

/** What a class declares about its JSON properties. */
final class JsonClass {
    /**
     * @param name in JSON
     * @param component the name in Java
     * @param type equal for properties of the same type
     */
    record Property(String name, String component, List<String> aliases, Object type, boolean readable) {}

    private final List<Property> properties;
    private final Map<String, Property> byName = new HashMap<>();
    private final Set<String> ignored;
    private final Set<String> retired;
    private final List<String> ids;
    private final boolean identifiedByKey;

    JsonClass(Class<?> type, List<Property> properties, Set<String> ignored) {
        this.properties = properties;
        this.ignored = ignored;
        properties.forEach(property -> byName.putIfAbsent(property.name(), property));
        properties.forEach(property -> property.aliases().forEach(alias -> byName.putIfAbsent(alias, property)));
        Codec.Retired former = AnnotationUtils.findAnnotation(type, Codec.Retired.class);
        retired = Stream.of(former == null ? new String[0] : former.value())
                .map(JsonClass::letters)
                .collect(Collectors.toSet());
        List<String> marked = Arrays.stream(type.isRecord() ? type.getRecordComponents() : new RecordComponent[0])
                .filter(component -> component.isAnnotationPresent(Codec.Id.class))
                .map(RecordComponent::getName)
                .toList();
        List<String> components = marked.isEmpty() ? List.of("id") : marked;
        ids = properties.stream()
                .filter(property -> components.contains(property.component()))
                .map(Property::name)
                .distinct()
                .toList();
        identifiedByKey = AnnotationUtils.findAnnotation(type, Codec.IdentifiedByKey.class) != null;
    }

    /** What remains the same under every naming strategy. */
    static String letters(String name) {
        return name.replaceAll("[-_.]", "").toLowerCase(Locale.ROOT);
    }

    /** Whether the class has a property of this name, ignores it by name, or has retired it. */
    boolean declares(String name) {
        return byName.containsKey(name) || ignored.contains(name) || retired.contains(letters(name));
    }

    /** Resolves an alias. */
    String writtenName(String name) {
        return byName.containsKey(name) ? byName.get(name).name() : name;
    }

    /** Equal for properties between which a value can move. */
    Object group(String name) {
        return byName.containsKey(name) ? byName.get(name).type() : name;
    }

    List<Property> readable() {
        return properties.stream().filter(Property::readable).toList();
    }

    /** The values of the properties that identify an object; null if there are none. */
    Object id(Map<?, ?> json) {
        List<Object> id = ids.stream().<Object>map(json::get).toList();
        return id.stream().allMatch(Objects::isNull) ? null : id;
    }

    boolean isIdentifiedByKey() {
        return identifiedByKey;
    }
}
