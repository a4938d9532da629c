package quorate.spring;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.lang.reflect.Method;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.support.RootBeanDefinition;
import org.springframework.boot.autoconfigure.AutoConfigurationPackages;
import org.springframework.core.io.Resource;
import org.springframework.core.io.support.PathMatchingResourcePatternResolver;
import org.springframework.core.type.AnnotationMetadata;
import org.springframework.core.type.classreading.MetadataReaderFactory;
import org.springframework.core.type.classreading.SimpleMetadataReaderFactory;
import org.springframework.util.ClassUtils;

/**
 * A lazy bean is known only by the return type of its factory method. This creates those for which the application's
 * packages have a subtype with annotated methods, and leaves the others lazy.
 */
final class LazyHandlers {
    private final ConfigurableListableBeanFactory beans;
    private final Map<String, List<Class<?>>> byPackage = new HashMap<>();

    LazyHandlers(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
    }

    void instantiate() {
        for (String name : beans.getBeanDefinitionNames()) {
            if (!beans.containsSingleton(name)
                    && beans.getMergedBeanDefinition(name) instanceof RootBeanDefinition definition
                    && definition.isSingleton()
                    && definition.getResolvedFactoryMethod() != null
                    && mayReturnHandler(definition.getResolvedFactoryMethod())) {
                beans.getBean(name);
            }
        }
    }

    private boolean mayReturnHandler(Method factory) {
        String home = factory.getDeclaringClass().getPackageName();
        if (home.startsWith("org.springframework.") || home.equals(getClass().getPackageName())) {
            return false;
        }
        Set<String> packages = new HashSet<>(List.of(home));
        if (AutoConfigurationPackages.has(beans)) {
            packages.addAll(AutoConfigurationPackages.get(beans));
        }
        return packages.stream()
                .filter(name -> !name.isEmpty())
                .flatMap(name -> byPackage.computeIfAbsent(name, this::annotatedClasses).stream())
                .anyMatch(factory.getReturnType()::isAssignableFrom);
    }

    private List<Class<?>> annotatedClasses(String packageName) {
        ClassLoader loader = beans.getBeanClassLoader();
        MetadataReaderFactory readers = new SimpleMetadataReaderFactory(loader);
        String pattern = "classpath*:" + packageName.replace('.', '/') + "/**/*.class";
        Map<String, AnnotationMetadata> types = new HashMap<>();
        try {
            for (Resource file : new PathMatchingResourcePatternResolver(loader).getResources(pattern)) {
                AnnotationMetadata type = readers.getMetadataReader(file).getAnnotationMetadata();
                types.put(type.getClassName(), type);
            }
        } catch (IOException failure) {
            throw new UncheckedIOException("Failed to search " + packageName + " for job handlers.", failure);
        }
        return types.values().stream()
                .filter(type -> hasHandlers(type, types))
                .<Class<?>>map(type -> ClassUtils.resolveClassName(type.getClassName(), loader))
                .toList();
    }

    private static boolean hasHandlers(AnnotationMetadata type, Map<String, AnnotationMetadata> types) {
        return type != null
                && (type.hasAnnotatedMethods(QuorateListener.class.getName())
                        || type.hasAnnotatedMethods(QuorateScheduled.class.getName())
                        || hasHandlers(types.get(type.getSuperClassName()), types));
    }
}
