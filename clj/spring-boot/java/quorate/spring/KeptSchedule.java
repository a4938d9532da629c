package quorate.spring;

import clojure.java.api.Clojure;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import quorate.java.Codec;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QuorateException;
import quorate.java.Recurrence;
import quorate.java.Schedule;
import quorate.java.ScheduleOption;

/**
 * Stores the schedule of an annotated method, and checks it while the application runs. After startup it writes only
 * if the first write found no room or a restore lost the schedule. Any other difference may be deliberate, so it is
 * only reported.
 *
 * <p>A schedule's payload is the name of the application that owns it, because two that shared it would take each
 * other's ticks. One with an empty payload belongs to the first that stores it.
 */
final class KeptSchedule {
    private static final Log LOG = LogFactory.getLog(KeptSchedule.class);

    private static final Duration FIRST_PAUSE = Duration.ofMillis(500);
    private static final Duration LONGEST_PAUSE = Duration.ofSeconds(10);

    /** About an hour. Until then, the number of checks between two warnings doubles. */
    private static final int MOST_CHECKS_PER_WARNING = 360;

    /** Reads any payload, since another program may have stored a schedule with this name. */
    private static final Codec<String> OWNERS =
            Codec.of(bytes -> new String(bytes, StandardCharsets.UTF_8), Codec.text()::encode).orData(String::valueOf);

    private enum Problem {
        TAKEN,
        NO_SPACE,
        MISSING,
        DIFFERENT,
        FAILURE
    }

    private final KvStore store;
    private final JobHandler handler;
    private final String name;
    private final String application;

    /** What the last check found, or null if the schedule was missing. */
    private Recurrence seen;

    private Object seenInCluster;
    private String takenBy;
    private boolean mustWrite = true;
    private Problem problem;
    private long checksWithProblem;

    private KeptSchedule(KvStore store, JobHandler handler, String application) {
        this.store = store;
        this.handler = handler;
        this.application = application;
        name = handler.queue();
    }

    /** Only reads. Throws if the schedule belongs to another application. */
    static KeptSchedule of(KvStore store, JobHandler handler, String application) {
        KeptSchedule schedule = new KeptSchedule(store, handler, application);
        // Finds out whether the store is a mock, which has no cluster.
        schedule.ticks();
        schedule.seenInCluster = schedule.clusterId();
        Optional<Schedule<String>> stored = schedule.read();
        if (schedule.otherOwner(stored) instanceof String owner) {
            throw new SetupException(
                    "The schedule " + schedule.name + " of " + handler.methodName() + " " + schedule.clash(owner),
                    schedule.wayOutOfClash());
        }
        schedule.seen = stored.map(Schedule::recurrence).orElse(null);
        return schedule;
    }

    JobHandler handler() {
        return handler;
    }

    /** Throws if the schedule cannot be stored, unless that is for lack of space. */
    KeptSchedule register() {
        write();
        return this;
    }

    /** Null if the schedule is missing, or this application may have it. */
    private String otherOwner(Optional<Schedule<String>> stored) {
        return stored.map(Schedule::value).filter(owner -> !owner.isEmpty() && !owner.equals(application)).orElse(null);
    }

    private String clash(String owner) {
        return "belongs to the application " + owner + ", not to " + application + ". Each tick would run in only one"
                + " of them.";
    }

    private String wayOutOfClash() {
        return "Give this application its own quorate.jobs.schedule-prefix. If it has only changed its"
                + " spring.application.name, delete the schedule " + name + " and start it again.";
    }

    /**
     * Checks the schedules on one thread, until {@code end} completes. {@code stopWorkers} gets the handler of one that
     * another application has taken, as happens if both store it for the first time at once.
     */
    static void watch(List<KeptSchedule> schedules, CompletableFuture<Void> end, Consumer<JobHandler> stopWorkers) {
        if (schedules.isEmpty()) {
            return;
        }
        CountDownLatch ended = new CountDownLatch(1);
        end.thenRun(ended::countDown);
        Threads.start("quorate-schedules", true, () -> {
            long pause = FIRST_PAUSE.toMillis();
            while (!ended.await(pause, TimeUnit.MILLISECONDS)) {
                schedules.stream()
                        .takeWhile(schedule -> !end.isDone())
                        .forEach(schedule -> schedule.checkOrReport(stopWorkers));
                pause = Math.min(2 * pause, LONGEST_PAUSE.toMillis());
            }
        });
    }

    private void checkOrReport(Consumer<JobHandler> stopWorkers) {
        try {
            if (takenBy == null) {
                check();
                if (takenBy != null) {
                    stopWorkers.accept(handler);
                }
            }
            if (takenBy != null) {
                report(Problem.TAKEN, clash(takenBy) + " So this instance no longer runs it. " + wayOutOfClash());
            }
        } catch (RuntimeException thrown) {
            Throwable failure = thrown instanceof CompletionException ? thrown.getCause() : thrown;
            if (isReportedElsewhere(failure)) {
                LOG.debug("Failed to check the schedule " + name + ".", failure);
            } else {
                report(Problem.FAILURE, "could not be checked or stored, and is tried again. " + failure);
            }
        }
    }

    private static boolean isReportedElsewhere(Throwable failure) {
        return failure instanceof QuorateException known
                && switch (known.reason()) {
                    case UNAVAILABLE, COMMAND_TIMEOUT, SHUTDOWN -> true;
                    default -> false;
                };
    }

    private void check() {
        Object cluster = clusterId();
        Optional<Schedule<String>> found = read();
        if (!Objects.equals(cluster, clusterId())) {
            // It is not known which of the two answered.
            return;
        }
        takenBy = otherOwner(found);
        if (takenBy != null) {
            return;
        }
        Recurrence stored = found.map(Schedule::recurrence).orElse(null);
        if (Objects.equals(cluster, seenInCluster)) {
            // Whoever changed the schedule in the meantime came later, and wins.
            mustWrite &= Objects.equals(stored, seen);
        } else {
            mustWrite = stored == null && (mustWrite || handler.recurrence().equals(seen));
            if (mustWrite) {
                LOG.warn("Storing the schedule " + name + " again, because the restored cluster lacks it.");
            }
        }
        seen = stored;
        seenInCluster = cluster;
        if (mustWrite) {
            // A restore may have lost the queue's options too.
            handler.open(store);
            write();
        } else if (stored == null) {
            report(Problem.MISSING, "is missing from the cluster, so the method no longer runs. Restart an instance"
                    + " to store it again, or disable it with \"-\" if it was deleted on purpose.");
        } else if (!stored.equals(handler.recurrence())) {
            report(Problem.DIFFERENT, "is " + stored + " in the cluster, not " + handler.recurrence() + ". That is"
                    + " expected during a deploy that changes it. Otherwise, restart an instance to store it again.");
        } else {
            problem = null;
        }
    }

    /** A restore or recovery gives the cluster a new id. */
    private Object clusterId() {
        Map<?, ?> status = (Map<?, ?>) Clojure.var("quorate.raft", "status").invoke(store.unwrap());
        return status.get(Clojure.read(":cluster-id"));
    }

    private JobQueue<String> ticks() {
        return handler.open(store, OWNERS, List.of());
    }

    private Optional<Schedule<String>> read() {
        return ticks().schedules().stream().filter(schedule -> schedule.id().equals(name)).findFirst();
    }

    private void write() {
        Recurrence wanted = handler.recurrence();
        try {
            ticks().schedule(name, application, wanted, ScheduleOption.skipIfUnfinished()).join();
        } catch (CompletionException wrapper) {
            if (wrapper.getCause() instanceof QuorateException failure && ":raft/no-space".equals(failure.code())) {
                report(Problem.NO_SPACE, "is not stored yet, and will be when there is room. " + failure.getMessage());
                return;
            }
            throw wrapper;
        }
        if (seen != null && !seen.equals(wanted)) {
            LOG.info(handler.methodName() + " changed the schedule " + name + " from " + seen + " to " + wanted + ".");
        } else if (problem != null) {
            LOG.info("Stored the schedule " + name + ".");
        }
        seen = wanted;
        mustWrite = false;
        problem = null;
    }

    private void report(Problem kind, String details) {
        checksWithProblem = kind == problem ? checksWithProblem + 1 : 1;
        problem = kind;
        boolean due = checksWithProblem < MOST_CHECKS_PER_WARNING
                ? Long.bitCount(checksWithProblem) == 1
                : checksWithProblem % MOST_CHECKS_PER_WARNING == 0;
        if (due) {
            LOG.warn("The schedule " + name + " of " + handler.methodName() + " " + details);
        }
    }
}
