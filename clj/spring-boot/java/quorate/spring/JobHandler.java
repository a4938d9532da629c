package quorate.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.util.Arrays;
import java.util.List;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.java.Recurrence;
import quorate.java.WorkOption;

/**
 * An annotated method with its resolved attributes. {@code invocable} is its counterpart on the bean's proxy.
 * {@code recurrence} is null for a listener. If it takes the dead letters of a queue, {@code source} names that queue,
 * {@code codec} is for its jobs, and {@code queue} is only a label; otherwise {@code source} is null.
 */
record JobHandler(
        Object bean,
        Method method,
        Method invocable,
        String queue,
        String source,
        Type payload,
        Codec<?> codec,
        int threads,
        List<QueueOption> queueOptions,
        List<WorkOption> workOptions,
        Recurrence recurrence) {
    String methodName() {
        return ClassUtils.getQualifiedMethodName(method);
    }

    /** Opens the queue, and reads from it, which fails if the token may only produce. */
    JobQueue<?> open(KvStore store) {
        JobQueue<?> opened = source == null ? open(store, codec, queueOptions) : openDeadLetters(store);
        opened.schedules();
        return opened;
    }

    private JobQueue<?> openDeadLetters(KvStore store) {
        JobQueue<?> letters = open(store, codec, List.of()).deadLetters();
        if (!queueOptions.isEmpty()) {
            letters.configure(queueOptions.toArray(QueueOption[]::new)).join();
        }
        return letters;
    }

    <T> JobQueue<T> open(KvStore store, Codec<T> values, List<QueueOption> options) {
        JobQueue<T> opened = store.queue(source == null ? queue : source, values, options.toArray(QueueOption[]::new));
        if (opened == null) {
            throw new SetupException(
                    methodName() + " cannot run on a mock of KvStore.", "Set quorate.jobs.enabled=false in this test.");
        }
        return opened;
    }

    void handle(Job<?> job) throws Exception {
        Object[] arguments = Arrays.stream(method.getParameterTypes())
                .map(type -> type == Job.class ? job : job.value())
                .toArray();
        try {
            invocable.invoke(bean, arguments);
        } catch (InvocationTargetException wrapper) {
            if (wrapper.getCause() instanceof Error error) {
                throw error;
            }
            throw wrapper.getCause() instanceof Exception failure ? failure : wrapper;
        }
    }
}
