package quorate.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.lang.reflect.Type;
import java.time.Instant;
import java.util.Arrays;
import java.util.List;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.util.ClassUtils;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.java.Recurrence;
import quorate.java.Schedule;
import quorate.java.ScheduleOption;
import quorate.java.WorkOption;

/**
 * An annotated method with its resolved attributes. {@code invocable} is its counterpart on the bean's proxy.
 * {@code recurrence} is null for a listener.
 */
record JobHandler(
        Object bean,
        Method method,
        Method invocable,
        String queue,
        Type payload,
        Codec<?> codec,
        int threads,
        List<QueueOption> queueOptions,
        List<WorkOption> workOptions,
        Recurrence recurrence) {
    private static final Log LOG = LogFactory.getLog(JobHandler.class);

    String methodName() {
        return ClassUtils.getQualifiedMethodName(method);
    }

    /** Opens the queue, and reads from it, which fails if the token may only produce. */
    JobQueue<?> open(KvStore store) {
        JobQueue<?> opened = store.queue(queue, codec, queueOptions.toArray(QueueOption[]::new));
        if (opened == null) {
            throw new SetupException(
                    methodName() + " cannot run on a mock of KvStore.", "Set quorate.jobs.enabled=false in this test.");
        }
        opened.schedules();
        return opened;
    }

    /** Stores the schedule, and returns its next tick. */
    Instant schedule(KvStore store) {
        JobQueue<String> ticks = store.queue(queue, Codec.text());
        List<Schedule<String>> before = ticks.schedules();
        Instant next = ticks.schedule(queue, "", recurrence, ScheduleOption.skipIfUnfinished()).join();
        for (Schedule<String> stored : before) {
            if (stored.id().equals(queue) && !stored.recurrence().equals(recurrence)) {
                LOG.warn(methodName() + " changed the schedule " + queue + " from " + stored.recurrence() + " to "
                        + recurrence + ". If another service uses this name too, the two take each other's ticks;"
                        + " give each its own quorate.jobs.schedule-prefix.");
            }
        }
        return next;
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
