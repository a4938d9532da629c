package quorate.spring;

import java.lang.reflect.InvocationTargetException;
import java.lang.reflect.Method;
import java.time.Duration;
import java.time.Instant;
import java.util.Arrays;
import quorate.java.Codec;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.java.Recurrence;
import quorate.java.ScheduleOption;

/**
 * An annotated method with its resolved attributes. {@code invocable} is its counterpart on the bean's proxy.
 * {@code timeout} and {@code attempts} are null if they are not set, and {@code recurrence} is null for a listener.
 */
record JobHandler(
        Object bean,
        Method method,
        Method invocable,
        String queue,
        Codec<?> codec,
        int threads,
        Duration timeout,
        Integer attempts,
        Recurrence recurrence) {

    /** Opens the queue, and reads from it, which fails if the token may only produce. */
    JobQueue<?> open(KvStore store) {
        QueueOption[] options =
                attempts == null ? new QueueOption[0] : new QueueOption[] {QueueOption.attempts(attempts)};
        JobQueue<?> opened = store.queue(queue, codec, options);
        opened.schedules();
        return opened;
    }

    /** Stores the schedule, and returns its next tick. */
    Instant schedule(KvStore store) {
        return store.queue(queue, Codec.text())
                .schedule(queue, "", recurrence, ScheduleOption.skipIfUnfinished())
                .join();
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
