package quorate.spring;

import java.lang.annotation.Annotation;
import java.lang.reflect.Method;
import java.lang.reflect.Modifier;
import java.lang.reflect.Type;
import java.time.DateTimeException;
import java.time.Duration;
import java.time.ZoneId;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.function.Function;
import java.util.stream.Stream;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.aop.framework.autoproxy.AutoProxyUtils;
import org.springframework.aop.scope.ScopedProxyUtils;
import org.springframework.aop.support.AopUtils;
import org.springframework.beans.factory.config.BeanPostProcessor;
import org.springframework.beans.factory.config.ConfigurableListableBeanFactory;
import org.springframework.beans.factory.config.EmbeddedValueResolver;
import org.springframework.boot.convert.DurationStyle;
import org.springframework.core.MethodIntrospector;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotationUtils;
import org.springframework.scheduling.annotation.Async;
import org.springframework.util.ClassUtils;
import org.springframework.util.ReflectionUtils;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.QueueOption;
import quorate.java.QuorateException;
import quorate.java.Recurrence;
import quorate.java.WorkOption;

/** Finds and checks the annotated methods. It looks at the beans' types, so it also finds those of lazy beans. */
final class JobHandlerScanner {
    private static final Log LOG = LogFactory.getLog(JobHandlerScanner.class);

    private final ConfigurableListableBeanFactory beans;
    private final EmbeddedValueResolver placeholders;
    private final QuorateProperties.Jobs properties;

    JobHandlerScanner(ConfigurableListableBeanFactory beans) {
        this.beans = beans;
        placeholders = new EmbeddedValueResolver(beans);
        properties = beans.getBean(QuorateProperties.class).getJobs();
    }

    List<JobHandler> scan() {
        List<JobHandler> handlers = new ArrayList<>();
        // Resolves the factory methods, which the next step needs.
        String[] names = beans.getBeanNamesForType(Object.class);
        new LazyHandlers(beans).instantiate();
        for (String name : names) {
            Class<?> type = ScopedProxyUtils.isScopedTarget(name) ? null : targetClass(name);
            if (type != null) {
                handlers.addAll(find(name, type, QuorateListener.class, this::listener));
                handlers.addAll(find(name, type, QuorateScheduled.class, this::schedule));
            }
        }
        for (int i = 0; i < handlers.size(); i++) {
            for (JobHandler earlier : handlers.subList(0, i)) {
                checkSharing(earlier, handlers.get(i));
            }
        }
        beans.addBeanPostProcessor(new LateHandlerWarning());
        return handlers;
    }

    /** Reports a lazy bean whose class {@link LazyHandlers} did not find. */
    private final class LateHandlerWarning implements BeanPostProcessor {
        @Override
        public Object postProcessBeforeInitialization(Object bean, String name) {
            if (beans.containsBeanDefinition(name)
                    && beans.getMergedBeanDefinition(name).isSingleton()
                    && !(annotatedMethods(bean.getClass(), QuorateListener.class).isEmpty()
                            && annotatedMethods(bean.getClass(), QuorateScheduled.class).isEmpty())) {
                LOG.warn("The jobs of the bean " + name + " do not run, because it was created after startup. Declare"
                        + " its type as " + bean.getClass().getName() + ", or annotate it with @Lazy(false).");
            }
            return bean;
        }
    }

    private Class<?> targetClass(String name) {
        String scoped = ScopedProxyUtils.getTargetBeanName(name);
        return AutoProxyUtils.determineTargetClass(beans, beans.containsBeanDefinition(scoped) ? scoped : name);
    }

    private interface Parser<A> {
        /** Returns null for a disabled handler. */
        JobHandler parse(A annotation, Target target);
    }

    private record Target(Object bean, Class<?> type, Method method) {}

    private <A extends Annotation> List<JobHandler> find(String name, Class<?> type, Class<A> kind, Parser<A> parser) {
        List<JobHandler> handlers = new ArrayList<>();
        annotatedMethods(type, kind).forEach((method, annotation) -> {
            Target target = new Target(beans.getBean(name), ClassUtils.getUserClass(type), method);
            try {
                handlers.add(parser.parse(annotation, target));
            } catch (IllegalArgumentException | DateTimeException | QuorateException mistake) {
                String where = "@" + kind.getSimpleName() + " on " + ClassUtils.getQualifiedMethodName(method);
                throw new SetupException(where + " is invalid.", mistake.getMessage());
            }
        });
        handlers.removeIf(Objects::isNull);
        return handlers;
    }

    private static <A extends Annotation> Map<Method, A> annotatedMethods(Class<?> type, Class<A> kind) {
        MethodIntrospector.MetadataLookup<A> lookup =
                method -> AnnotatedElementUtils.findMergedAnnotation(method, kind);
        try {
            return AnnotationUtils.isCandidateClass(type, kind)
                    ? MethodIntrospector.selectMethods(type, lookup)
                    : Map.of();
        } catch (IllegalStateException | LinkageError failure) {
            // Like Spring's search for event listeners: a library's bean may refer to classes that are optional.
            LOG.debug("Failed to search " + type.getName() + " for job handlers.", failure);
            return Map.of();
        }
    }

    private JobHandler listener(QuorateListener listener, Target target) {
        String codecBean = resolve(listener.codec());
        Type payload = Payloads.of(target.method(), target.type());
        String queue = resolve(listener.queue());
        String source = resolve(listener.deadLettersOf());
        check(queue.isEmpty() != source.isEmpty(), "Set either queue or deadLettersOf.");
        Type stored = source.isEmpty() ? payload : Payloads.jobOfLetter(payload);
        return new JobHandler(
                target.bean(),
                target.method(),
                invocable(target),
                source.isEmpty() ? queue : source + " (dead letters)",
                source.isEmpty() ? null : source,
                payload,
                codecBean.isEmpty()
                        ? beans.getBean(QuorateCodecs.class).forType(stored)
                        : beans.getBean(codecBean, Codec.class),
                count("threads", required("threads", listener.threads())),
                present(Stream.of(
                        attempts(listener.attempts()),
                        retryAfter(listener.retryAfter()),
                        maxBackoff(listener.maxBackoff()),
                        optional(listener.jitter(), text -> QueueOption.jitter(fraction("jitter", text))),
                        optional(listener.concurrency(), text -> QueueOption.concurrency(count("concurrency", text))))),
                present(Stream.of(timeout(listener.timeout()), skipUndecodableFor(listener.skipUndecodableFor()))),
                null);
    }

    private JobHandler schedule(QuorateScheduled scheduled, Target target) {
        String cron = resolve(scheduled.cron());
        String every = resolve(scheduled.every());
        String zone = resolve(scheduled.zone());
        if (cron.equals(QuorateScheduled.DISABLED) || every.equals(QuorateScheduled.DISABLED)) {
            return null;
        }
        check(cron.isEmpty() != every.isEmpty(), "Set either cron or every.");
        check(zone.isEmpty() || every.isEmpty(), "Remove zone, which applies only to cron.");
        check(
                Arrays.stream(target.method().getParameterTypes()).allMatch(Job.class::equals),
                "Remove the method's parameters; it can take only a Job<?>.");
        return new JobHandler(
                target.bean(),
                target.method(),
                invocable(target),
                properties.getSchedulePrefix() + required("name", scheduled.name()),
                null,
                String.class,
                Codec.text(),
                1,
                present(Stream.of(
                        attempts(scheduled.attempts()),
                        retryAfter(scheduled.retryAfter()),
                        maxBackoff(scheduled.maxBackoff()))),
                timeout(scheduled.timeout()).stream().toList(),
                every.isEmpty()
                        ? Recurrence.cron(cron, ZoneId.of(zone.isEmpty() ? "UTC" : zone))
                        : Recurrence.every(duration("every", every)));
    }

    private Optional<QueueOption> attempts(String attribute) {
        return optional(attribute, text -> QueueOption.attempts(count("attempts", text)));
    }

    private Optional<QueueOption> retryAfter(String attribute) {
        return optional(attribute, text -> QueueOption.retryAfter(duration("retryAfter", text)));
    }

    private Optional<QueueOption> maxBackoff(String attribute) {
        return optional(attribute, text -> QueueOption.maxBackoff(duration("maxBackoff", text)));
    }

    private Optional<WorkOption> timeout(String attribute) {
        return optional(attribute, text -> WorkOption.timeout(duration("timeout", text)));
    }

    private Optional<WorkOption> skipUndecodableFor(String attribute) {
        return optional(attribute, text -> {
            Duration time = DurationStyle.detectAndParse(text);
            check(!time.isNegative(), "Set skipUndecodableFor to a positive duration or 0, not " + text + ".");
            return WorkOption.skipUndecodableFor(time);
        });
    }

    /** The method to call on the bean, such that the advice of its proxy applies. */
    private static Method invocable(Target target) {
        Method method = target.method();
        check(
                method.getReturnType() == void.class
                        && !AnnotatedElementUtils.hasAnnotation(method, Async.class)
                        && !AnnotatedElementUtils.hasAnnotation(target.type(), Async.class),
                "The method must return void and not be @Async, because the job is acknowledged when it returns.");
        check(
                !AopUtils.isCglibProxy(target.bean()) || !Modifier.isFinal(method.getModifiers()),
                "The method must not be final, because the bean's proxy has to override it.");
        // Spring's own search misses a generic interface, such as Consumer<Mail>, behind a JDK proxy.
        Method invocable = Arrays.stream(target.bean().getClass().getInterfaces())
                .flatMap(type -> Arrays.stream(type.getMethods()))
                .filter(declared -> AopUtils.getMostSpecificMethod(declared, target.type()).equals(method))
                .findFirst()
                .orElseGet(() -> AopUtils.selectInvocableMethod(method, target.bean().getClass()));
        ReflectionUtils.makeAccessible(invocable);
        return invocable;
    }

    private void checkSharing(JobHandler first, JobHandler second) {
        if (!first.queue().equals(second.queue())) {
            return;
        }
        String sharing = first.methodName() + " and " + second.methodName() + " both use the queue " + first.queue();
        if (first.recurrence() != null || second.recurrence() != null) {
            throw new SetupException(sharing + ".", "Give each @QuorateScheduled method a name of its own.");
        }
        List<String> types = Stream.of(first.payload(), second.payload()).map(Payloads::name).distinct().toList();
        if (types.size() > 1) {
            String problem = sharing + ", but take " + String.join(" and ", types)
                    + ". Each job goes to either method, whatever its type.";
            String remedy = "Give each type its own queue, or use one listener that takes a polymorphic type.";
            if (properties.isFailOnConflictingListeners()) {
                throw new SetupException(problem, remedy + " If both methods can handle every job, set"
                        + " quorate.jobs.fail-on-conflicting-listeners=false.");
            }
            LOG.warn(problem + " " + remedy);
        }
    }

    private String resolve(String attribute) {
        String text = Objects.requireNonNullElse(placeholders.resolveStringValue(attribute), "").strip();
        check(!text.contains("${"), "Define the property in " + attribute + ".");
        return text;
    }

    private String required(String name, String attribute) {
        String text = resolve(attribute);
        check(!text.isEmpty(), "Set " + name + ".");
        return text;
    }

    private <T> Optional<T> optional(String attribute, Function<String, T> parse) {
        return Optional.of(resolve(attribute)).filter(text -> !text.isEmpty()).map(parse);
    }

    private static <T> List<T> present(Stream<Optional<T>> options) {
        return options.flatMap(Optional::stream).toList();
    }

    private static double fraction(String name, String text) {
        check(text.matches("[0-9]*\\.?[0-9]+"), "Set " + name + " to a number from 0 to 1, not " + text + ".");
        return Double.parseDouble(text);
    }

    private static int count(String name, String text) {
        check(text.matches("[1-9][0-9]{0,8}"), "Set " + name + " to a positive number, not " + text + ".");
        return Integer.parseInt(text);
    }

    private static Duration duration(String name, String text) {
        Duration time = DurationStyle.detectAndParse(text);
        check(!time.isNegative() && !time.isZero(), "Set " + name + " to a positive duration, not " + text + ".");
        return time;
    }

    private static void check(boolean condition, String remedy) {
        if (!condition) {
            throw new IllegalArgumentException(remedy);
        }
    }
}
