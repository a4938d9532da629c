package quorate.java;

import clojure.lang.BigInt;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentHashSet;
import clojure.lang.TaggedLiteral;
import java.lang.invoke.MethodType;
import java.lang.reflect.Constructor;
import java.lang.reflect.Executable;
import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.RecordComponent;
import java.lang.reflect.Type;
import java.math.BigDecimal;
import java.math.BigInteger;
import java.net.URI;
import java.time.Instant;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.Date;
import java.util.HashMap;
import java.util.HashSet;
import java.util.LinkedHashMap;
import java.util.LinkedHashSet;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Optional;
import java.util.SequencedCollection;
import java.util.SequencedMap;
import java.util.SequencedSet;
import java.util.Set;
import java.util.UUID;
import java.util.function.Function;
import java.util.function.UnaryOperator;
import quorate.impl.EdnWriter;
import quorate.impl.UnknownRecord;

/** Maps Java records to Clojure maps, for {@link Codec#record}. Only declared types are ever instantiated. */
final class RecordMapper {
    private static final Set<Class<?>> SCALARS =
            Set.of(String.class, Boolean.class, Character.class, UUID.class, URI.class);

    private static final Map<Class<?>, Function<BigDecimal, Object>> EXACT_NUMBERS = Map.of(
            Byte.class, BigDecimal::byteValueExact,
            Short.class, BigDecimal::shortValueExact,
            Integer.class, BigDecimal::intValueExact,
            Long.class, BigDecimal::longValueExact,
            BigInteger.class, BigDecimal::toBigIntegerExact,
            BigDecimal.class, number -> number);

    private static final Set<Type> CONTAINERS = Set.of(
            Optional.class,
            List.class,
            Set.class,
            Map.class,
            SequencedCollection.class,
            SequencedSet.class,
            SequencedMap.class);

    /** Converts the values of one type. The functions never see null; {@code absent} stands for nil. */
    private record Mapping(
            UnaryOperator<Object> fromData, UnaryOperator<Object> toData, Object absent, UnknownFields unknown) {
        Mapping(UnaryOperator<Object> fromData, UnaryOperator<Object> toData) {
            this(fromData, toData, UnknownFields.NONE);
        }

        Mapping(UnaryOperator<Object> fromData, UnaryOperator<Object> toData, UnknownFields unknown) {
            this(fromData, toData, null, unknown);
        }

        UnknownFields.Part part() {
            return new UnknownFields.Part(unknown, data -> write(read(data)));
        }

        Object read(Object data) {
            return data == null ? absent : fromData.apply(data);
        }

        Object write(Object value) {
            return value == null ? null : toData.apply(value);
        }
    }

    private record Component(Object key, Method accessor, Mapping mapping, String where) {
        Object read(Map<?, ?> data) {
            Object value = mapping.read(data.get(key));
            if (value == null && accessor.getReturnType().isPrimitive()) {
                throw QuorateException.undecodable(
                        "The stored map has no " + key + " for " + where + "; use a boxed type or an Optional.");
            }
            return value;
        }
    }

    private record Case(Object tag, Mapping mapping) {}

    /** Records and sealed interfaces. Includes those still being analyzed, so that they can refer to themselves. */
    private final Map<Class<?>, Mapping> analyzed = new HashMap<>();

    /** Null unless the values are states in snapshots. */
    private final StateRules state;

    private RecordMapper(StateRules state) {
        this.state = state;
    }

    static <T> Codec<T> codec(Class<T> type) {
        if (!type.isRecord() && !Cases.isSealedInterface(type)) {
            throw QuorateException.invalid("Codec.record takes a record or a sealed interface, but got "
                    + type.getTypeName() + ". Wrap it in a record, or use another codec.");
        }
        return codec(type, null);
    }

    private static <T> Codec<T> codec(Class<T> type, StateRules state) {
        Mapping mapping = new RecordMapper(state).of(type, type.getSimpleName());
        return new EdnCodec<>(
                data -> {
                    if (state == null) {
                        LetterCodecs.refuseAsJob(data, type, mapping.unknown().keys());
                    }
                    return type.cast(mapping.read(data));
                },
                new ToData<>(mapping),
                mapping.unknown(),
                rules -> codec(type, rules));
    }

    /** Whether {@code codec} comes straight from {@link #codec}, so that none of the user's functions is part of it. */
    static boolean made(Codec<?> codec) {
        return codec instanceof EdnCodec<?> edn && edn.toData() instanceof ToData;
    }

    private record ToData<T>(Mapping mapping) implements Function<T, Object> {
        @Override
        public Object apply(T value) {
            try {
                return mapping.write(value);
            } catch (StackOverflowError endless) {
                throw QuorateException.unreadable("The " + value.getClass().getSimpleName() + " contains itself, or is"
                        + " nested more than " + EdnWriter.ENTRY_DEPTH_MAX + " deep. Refer to other records by id.");
            }
        }
    }

    private Mapping of(Type type, String where) {
        if (type instanceof ParameterizedType generic) {
            return container(generic, where);
        }
        if (!(type instanceof Class<?> plain)) {
            throw unsupported(type, where);
        }
        if (analyzed.containsKey(plain)) {
            return analyzed.get(plain);
        }
        if (plain.isRecord()) {
            return record(plain);
        }
        if (Cases.isSealedInterface(plain)) {
            return sealed(plain);
        }
        return scalar(MethodType.methodType(plain).wrap().returnType(), where);
    }

    private static Mapping scalar(Class<?> type, String where) {
        if (EXACT_NUMBERS.containsKey(type)) {
            return new Mapping(data -> exactly(type, expect(Number.class, data, where), where), RecordMapper::widened);
        }
        if (type == Double.class) {
            return new Mapping(data -> expect(Number.class, data, where).doubleValue(), value -> value);
        }
        if (type == Float.class) {
            return new Mapping(data -> expect(Number.class, data, where).floatValue(), n -> ((Float) n).doubleValue());
        }
        if (type == byte[].class) {
            return new Mapping(data -> expect(byte[].class, data, where).clone(), value -> ((byte[]) value).clone());
        }
        if (type == Instant.class) {
            // Clojure's #inst is a Date.
            return new Mapping(
                    data -> data instanceof Date date ? date.toInstant() : expect(type, data, where), value -> value);
        }
        if (SCALARS.contains(type) || type.getPackageName().equals("java.time") && !type.isArray()) {
            return new Mapping(data -> expect(type, data, where), value -> value);
        }
        if (type.isEnum()) {
            return constants(type, where);
        }
        throw unsupported(type, where);
    }

    private static Object widened(Object number) {
        if (number instanceof BigInteger big) {
            return BigInt.fromBigInteger(big);
        }
        return number instanceof BigDecimal ? number : ((Number) number).longValue();
    }

    private static Object exactly(Class<?> type, Number number, String where) {
        try {
            return type.isInstance(number) ? number : EXACT_NUMBERS.get(type).apply(new BigDecimal(number.toString()));
        } catch (ArithmeticException | NumberFormatException inexact) {
            throw QuorateException.undecodable("The stored number does not fit " + where + "; use a wider type.");
        }
    }

    private static Mapping constants(Class<?> type, String where) {
        Map<Object, Object> byKeyword = new HashMap<>();
        Map<Object, Object> byConstant = new HashMap<>();
        for (Object constant : type.getEnumConstants()) {
            Object keyword = keyword(((Enum<?>) constant).name(), byKeyword.keySet(), type);
            byKeyword.put(keyword, constant);
            byConstant.put(constant, keyword);
        }
        return new Mapping(
                data -> Optional.ofNullable(byKeyword.get(data))
                        .orElseThrow(() -> QuorateException.undecodable("The stored value of " + where + " is none of "
                                + byKeyword.keySet() + "; add a constant for it.")),
                byConstant::get);
    }

    private Mapping container(ParameterizedType type, String where) {
        Type raw = type.getRawType();
        if (!CONTAINERS.contains(raw)) {
            throw unsupported(type, where);
        }
        Type firstType = type.getActualTypeArguments()[0];
        Mapping first = of(firstType, where);
        if (raw == Optional.class) {
            return new Mapping(
                    data -> Optional.of(first.read(data)),
                    value -> first.write(((Optional<?>) value).orElse(null)),
                    Optional.empty(),
                    first.unknown());
        }
        if (raw == List.class || raw == SequencedCollection.class) {
            return new Mapping(
                    data -> each(data, first::read, where),
                    value -> vector(value, first, where),
                    new UnknownFields.OfList(first.part()));
        }
        if (raw == SequencedSet.class) {
            return state == null ? sequencedSet(first, where) : sequenced(stateSet(firstType, first, where));
        }
        if (raw == Set.class) {
            return state == null ? set(first, where) : stateSet(firstType, first, where);
        }
        Mapping second = of(type.getActualTypeArguments()[1], where);
        if (raw == SequencedMap.class) {
            return state == null
                    ? sequencedMap(first, second, where)
                    : sequenced(stateMap(firstType, first, second, where));
        }
        return state == null ? map(first, second, where) : stateMap(firstType, first, second, where);
    }

    private static Object vector(Object items, Mapping elements, String where) {
        return Clj.vector(each(items, elements::write, where).toArray());
    }

    private static Mapping sequencedSet(Mapping elements, String where) {
        return new Mapping(
                data -> Collections.unmodifiableSequencedSet(new LinkedHashSet<>(each(data, elements::read, where))),
                value -> vector(value, elements, where),
                new UnknownFields.OfSet(elements.part()));
    }

    private static Mapping sequencedMap(Mapping keys, Mapping values, String where) {
        return new Mapping(
                data -> {
                    List<Map.Entry<?, ?>> entries = Pairs.entries(data);
                    if (entries == null) {
                        throw mismatch("pairs of a key and a value", data, where);
                    }
                    SequencedMap<Object, Object> map = new LinkedHashMap<>();
                    entries.forEach(entry -> map.put(keys.read(entry.getKey()), values.read(entry.getValue())));
                    return Collections.unmodifiableSequencedMap(map);
                },
                map -> Clj.vector(((Map<?, ?>) map).entrySet().stream()
                        .map(entry -> Clj.vector(keys.write(entry.getKey()), values.write(entry.getValue())))
                        .toArray()),
                new UnknownFields.OfMap(keys.part(), values.part()));
    }

    /** A state's maps and sets keep their order anyway, but may come back behind a wrapper that hides it. */
    private static Mapping sequenced(Mapping collection) {
        return new Mapping(
                data -> switch (collection.read(data)) {
                    case Map<?, ?> map when !(map instanceof SequencedMap) ->
                        Collections.unmodifiableSequencedMap(new LinkedHashMap<>(map));
                    case Set<?> set when !(set instanceof SequencedSet) ->
                        Collections.unmodifiableSequencedSet(new LinkedHashSet<>(set));
                    case Object sequenced -> sequenced;
                },
                collection.toData());
    }

    private static Mapping set(Mapping elements, String where) {
        return new Mapping(
                data -> Collections.unmodifiableSet(new LinkedHashSet<>(each(data, elements::read, where))),
                value -> PersistentHashSet.create(each(value, elements::write, where)),
                new UnknownFields.OfSet(elements.part()));
    }

    private Mapping stateSet(Type elementType, Mapping elements, String where) {
        Mapping plain = set(elements, where);
        return new Mapping(
                data -> StateRules.readSet(expect(Collection.class, data, where), elementType, elements::read),
                set -> StateRules.ordered(set)
                        ? state.writeSet((Set<?>) set, elements::write, where)
                        : plain.write(set));
    }

    private Mapping stateMap(Type keyType, Mapping keys, Mapping values, String where) {
        Mapping plain = map(keys, values, where);
        return new Mapping(
                data -> StateRules.readMap(expect(Map.class, data, where), keyType, keys::read, values::read),
                map -> StateRules.ordered(map)
                        ? state.writeMap((Map<?, ?>) map, keys::write, values::write, where)
                        : plain.write(map));
    }

    private static List<Object> each(Object items, UnaryOperator<Object> convert, String where) {
        Collection<?> all = expect(Collection.class, items, where);
        return all.stream().map(convert).toList();
    }

    private static Mapping map(Mapping keys, Mapping values, String where) {
        return new Mapping(
                data -> {
                    Map<?, ?> stored = expect(Map.class, data, where);
                    Map<Object, Object> map = new LinkedHashMap<>();
                    stored.forEach((key, value) -> map.put(keys.read(key), values.read(value)));
                    return Collections.unmodifiableMap(map);
                },
                map -> {
                    IPersistentMap data = Clj.map();
                    for (Map.Entry<?, ?> entry : ((Map<?, ?>) map).entrySet()) {
                        data = data.assoc(keys.write(entry.getKey()), values.write(entry.getValue()));
                    }
                    return data;
                },
                new UnknownFields.OfMap(keys.part(), values.part()));
    }

    private Mapping sealed(Class<?> type) {
        if (type.isAnnotationPresent(Codec.Retired.class)) {
            throw QuorateException.invalid("@Codec.Retired names components, so it cannot mark the interface "
                    + type.getSimpleName() + ". Move it to the record that had them.");
        }
        Map<Object, Class<?>> classes = new LinkedHashMap<>();
        Map<Class<?>, Case> cases = new HashMap<>();
        var unknown = new UnknownFields.OfCases(new HashMap<>(), type.isAnnotationPresent(Codec.IdentifiedByKey.class));
        Mapping mapping = new Mapping(
                data -> {
                    Map.Entry<?, ?> entry = Cases.entry(data);
                    Class<?> found = entry == null ? null : classes.get(entry.getKey());
                    if (found == null) {
                        throw noSuchCase(type, classes.keySet(), entry);
                    }
                    return cases.get(found).mapping().read(entry.getValue());
                },
                value -> {
                    Case found = cases.get(Cases.caseOf(type.cast(value)));
                    return Cases.tagged(found.tag(), found.mapping().write(value));
                },
                unknown);
        analyzed.put(type, mapping);
        for (Class<?> permitted : Cases.of(type)) {
            Object tag = keyword(permitted.getSimpleName());
            Class<?> other = classes.put(tag, permitted);
            if (other != null) {
                throw QuorateException.invalid(other.getName() + " and " + permitted.getName() + " would both be stored"
                        + " as the case " + tag + " of " + type.getSimpleName() + "; rename the newer one.");
            }
            Mapping inner = of(permitted, permitted.getSimpleName());
            cases.put(permitted, new Case(tag, inner));
            unknown.cases().put(tag, inner.unknown());
        }
        return mapping;
    }

    private static QuorateException noSuchCase(Class<?> type, Set<Object> tags, Map.Entry<?, ?> entry) {
        // Any other key is the user's data.
        if (entry != null && entry.getKey() instanceof Keyword tag) {
            return QuorateException.undecodable(type.getSimpleName() + " has no case " + tag + ", only " + tags
                    + ". Read the value with code that has this case.");
        }
        return QuorateException.undecodable(type.getSimpleName() + " expects a map with exactly one of the keys " + tags
                + ". Use the codec that wrote the value.");
    }

    private Mapping record(Class<?> type) {
        Constructor<?> constructor = canonicalConstructor(type);
        List<Component> components = new ArrayList<>();
        Map<Type, List<Object>> siblings = new HashMap<>();
        var unknown = new UnknownFields.OfRecord(
                new HashMap<>(),
                siblings.values(),
                new ArrayList<>(),
                new HashSet<>(),
                type.isAnnotationPresent(Codec.IdentifiedByKey.class));
        Set<Object> keys = unknown.keys();
        Mapping mapping = new Mapping(
                data -> construct(constructor, components, unknown, data),
                value -> deconstruct(components, value),
                unknown);
        analyzed.put(type, mapping);
        boolean marked = Arrays.stream(type.getRecordComponents()).anyMatch(RecordMapper::markedAsId);
        for (RecordComponent component : type.getRecordComponents()) {
            String where = type.getSimpleName() + "." + component.getName();
            Object key = keyword(component.getName(), keys, type);
            Mapping inner = of(component.getGenericType(), where);
            components.add(new Component(key, opened(component.getAccessor()), inner, where));
            unknown.components().put(key, inner.part());
            if (inner.unknown() != UnknownFields.NONE) {
                siblings.computeIfAbsent(required(component.getGenericType()), first -> new ArrayList<>()).add(key);
            }
            if (marked ? markedAsId(component) : component.getName().equals("id")) {
                unknown.ids().add(key);
            }
        }
        Codec.Retired retired = type.getAnnotation(Codec.Retired.class);
        for (String name : retired == null ? new String[0] : retired.value()) {
            unknown.retired().add(keyword(name, keys, type));
        }
        return mapping;
    }

    /** An {@code Optional} is stored like its contents. */
    private static Type required(Type type) {
        return type instanceof ParameterizedType generic && generic.getRawType() == Optional.class
                ? generic.getActualTypeArguments()[0]
                : type;
    }

    private static boolean markedAsId(RecordComponent component) {
        return component.isAnnotationPresent(Codec.Id.class);
    }

    private static Constructor<?> canonicalConstructor(Class<?> type) {
        try {
            return opened(type.getDeclaredConstructor(Arrays.stream(type.getRecordComponents())
                    .map(RecordComponent::getType)
                    .toArray(Class<?>[]::new)));
        } catch (NoSuchMethodException stripped) {
            throw QuorateException.invalid(type + " has no canonical constructor; keep it when shrinking.", stripped);
        }
    }

    private Object construct(
            Constructor<?> constructor, List<Component> components, UnknownFields.OfRecord unknown, Object data) {
        String name = constructor.getDeclaringClass().getSimpleName();
        Map<?, ?> fields = expect(Map.class, untagged(data), name);
        if (state != null) {
            state.checkFields(constructor.getDeclaringClass(), unknown::isUnknown, fields);
        }
        try {
            return constructor.newInstance(
                    components.stream().map(component -> component.read(fields)).toArray());
        } catch (ReflectiveOperationException failure) {
            throw QuorateException.undecodable(
                    "The constructor of " + name + " rejected the stored value; relax it or replace the value. "
                            + cause(failure),
                    cause(failure));
        }
    }

    /** A Clojure record arrives wrapped if this JVM lacks its class. Its fields are the same either way. */
    static Object untagged(Object data) {
        if (data instanceof UnknownRecord record) {
            return record.fields();
        }
        return data instanceof TaggedLiteral tagged && tagged.form instanceof Map ? tagged.form : data;
    }

    private static Object deconstruct(List<Component> components, Object record) {
        IPersistentMap data = Clj.map();
        for (Component component : components) {
            try {
                Object value = component.mapping().write(component.accessor().invoke(record));
                data = value == null ? data : data.assoc(component.key(), value);
            } catch (ReflectiveOperationException failure) {
                throw QuorateException.invalid(
                        "The accessor " + component.where() + " must not throw. " + cause(failure), cause(failure));
            }
        }
        return data;
    }

    private static Throwable cause(ReflectiveOperationException failure) {
        return failure instanceof InvocationTargetException ? failure.getCause() : failure;
    }

    private static <E extends Executable> E opened(E member) {
        if (!member.trySetAccessible()) {
            Class<?> type = member.getDeclaringClass();
            throw QuorateException.invalid(type.getName() + " is not accessible. Add \"opens " + type.getPackageName()
                    + " to quorate\" to its module.");
        }
        return member;
    }

    /** {@code unitPrice}, {@code UnitPrice} and {@code UNIT_PRICE} all become {@code :unit-price}. */
    private static Object keyword(String name) {
        return Edn.keyword(name.replaceAll("(?<=[a-z0-9])(?=[A-Z])|(?<=.)_", "-").toLowerCase(Locale.ROOT));
    }

    private static Object keyword(String name, Collection<Object> taken, Class<?> owner) {
        Object keyword = keyword(name);
        if (taken.contains(keyword)) {
            throw QuorateException.invalid(
                    "Two names in " + owner.getSimpleName() + " would be stored as " + keyword + "; rename one.");
        }
        return keyword;
    }

    private static <T> T expect(Class<T> type, Object data, String where) {
        if (!type.isInstance(data)) {
            throw mismatch(type.getSimpleName(), data, where);
        }
        return type.cast(data);
    }

    private static QuorateException mismatch(String expected, Object data, String where) {
        return QuorateException.undecodable(where + " expects " + expected + ", but the store has "
                + data.getClass().getSimpleName() + ". Change the record, or use the codec that wrote the value.");
    }

    private static QuorateException unsupported(Type type, String where) {
        return QuorateException.invalid("Codec.record does not support " + type.getTypeName() + " in " + where
                + ". Declare a record, a sealed interface of records, or a List, Set, Map, SequencedSet or SequencedMap"
                + " with its type arguments; or use Codec.of with a serialization library.");
    }
}
