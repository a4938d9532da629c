package quorate.spring;

import java.lang.reflect.GenericArrayType;
import java.lang.reflect.Method;
import java.lang.reflect.ParameterizedType;
import java.lang.reflect.Type;
import java.lang.reflect.TypeVariable;
import java.util.Arrays;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import java.util.stream.IntStream;
import org.springframework.core.ResolvableType;
import org.springframework.util.ClassUtils;
import quorate.java.DeadLetter;
import quorate.java.Job;

/** Finds the type of the jobs that a listener takes. */
final class Payloads {
    private Payloads() {}

    /** The type of the value parameter, or else the type argument of the Job. Bytes if neither says. */
    static Type of(Method method, Class<?> beanClass) {
        List<ResolvableType> parameters = IntStream.range(0, method.getParameterCount())
                .mapToObj(i -> ResolvableType.forMethodParameter(method, i, beanClass))
                .toList();
        List<ResolvableType> values = parameters.stream().filter(type -> type.toClass() != Job.class).toList();
        if (values.size() > 1) {
            throw new IllegalArgumentException("The method can take only the job's value and the Job.");
        }
        if (!values.isEmpty()) {
            return resolved(values.getFirst(), Set.of()).getType();
        }
        ResolvableType ofJob = parameters.isEmpty() ? ResolvableType.NONE : parameters.getFirst().getGeneric();
        return ofJob.resolve() == null ? byte[].class : resolved(ofJob, Set.of()).getType();
    }

    /** The type argument of a DeadLetter. Bytes if it has none. */
    static Type jobOfLetter(Type payload) {
        ResolvableType letter = ResolvableType.forType(payload);
        if (letter.toClass() != DeadLetter.class) {
            throw new IllegalArgumentException("With deadLettersOf, the method must take a DeadLetter.");
        }
        return letter.getGeneric().toClass() == Object.class ? byte[].class : letter.getGeneric().getType();
    }

    /** Replaces type variables at any depth. {@code enclosing} ends the recursion in a bound such as Comparable. */
    private static ResolvableType resolved(ResolvableType type, Set<Type> enclosing) {
        if (type.getType() instanceof Class || enclosing.contains(type.getType())) {
            return ResolvableType.forClass(type.toClass());
        }
        Set<Type> inner = new HashSet<>(enclosing);
        if (type.getType() instanceof TypeVariable) {
            inner.add(type.getType());
        }
        if (!type.hasGenerics()) {
            return type.getType() instanceof GenericArrayType array
                            && array.getGenericComponentType() instanceof ParameterizedType
                    ? ResolvableType.forType(array)
                    : ResolvableType.forClass(type.toClass());
        }
        return ResolvableType.forClassWithGenerics(
                type.toClass(),
                Arrays.stream(type.getGenerics()).map(part -> resolved(part, inner)).toArray(ResolvableType[]::new));
    }

    /** Equal for types that read the same jobs. */
    static String name(Type payload) {
        return (payload instanceof Class<?> type ? ClassUtils.resolvePrimitiveIfNecessary(type) : payload)
                .getTypeName();
    }
}
