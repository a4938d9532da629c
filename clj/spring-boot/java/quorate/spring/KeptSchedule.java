package quorate.spring;

import clojure.java.api.Clojure;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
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
 */
final class KeptSchedule {
    private static final Log LOG = LogFactory.getLog(KeptSchedule.class);

    private static final Duration FIRST_PAUSE = Duration.ofMillis(500);
    private static final Duration LONGEST_PAUSE = Duration.ofSeconds(10);

    /** About an hour. Until then, the number of checks between two warnings doubles. */
    private static final int MOST_CHECKS_PER_WARNING = 360;

    private enum Problem {
        NO_SPACE,
        MISSING,
        DIFFERENT,
        FAILURE
    }

    private final KvStore store;
    private final JobHandler handler;
    private final String name;

    /** What the last check found, or null if the schedule was missing. */
    private Recurrence seen;

    private Object seenInCluster;
    private boolean mustWrite = true;
    private Problem problem;
    private long checksWithProblem;

    private KeptSchedule(KvStore store, JobHandler handler) {
        this.store = store;
        this.handler = handler;
        name = handler.queue();
    }

    /** Throws if the schedule cannot be stored, unless that is for lack of space. */
    static KeptSchedule register(KvStore store, JobHandler handler) {
        KeptSchedule schedule = new KeptSchedule(store, handler);
        schedule.seenInCluster = schedule.clusterId();
        schedule.seen = schedule.read();
        schedule.write();
        return schedule;
    }

    /** Checks the schedules on one thread, until {@code end} completes. */
    static void watch(List<KeptSchedule> schedules, CompletableFuture<Void> end) {
        if (schedules.isEmpty()) {
            return;
        }
        CountDownLatch ended = new CountDownLatch(1);
        end.thenRun(ended::countDown);
        Threads.start("quorate-schedules", true, () -> {
            long pause = FIRST_PAUSE.toMillis();
            while (!ended.await(pause, TimeUnit.MILLISECONDS)) {
                schedules.stream().takeWhile(schedule -> !end.isDone()).forEach(KeptSchedule::checkOrReport);
                pause = Math.min(2 * pause, LONGEST_PAUSE.toMillis());
            }
        });
    }

    private void checkOrReport() {
        try {
            check();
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
        Recurrence stored = read();
        if (!Objects.equals(cluster, clusterId())) {
            // It is not known which of the two answered.
            return;
        }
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
        return store.queue(name, Codec.text());
    }

    private Recurrence read() {
        return ticks().schedules().stream()
                .filter(schedule -> schedule.id().equals(name))
                .map(Schedule::recurrence)
                .findFirst()
                .orElse(null);
    }

    private void write() {
        Recurrence wanted = handler.recurrence();
        try {
            ticks().schedule(name, "", wanted, ScheduleOption.skipIfUnfinished()).join();
        } catch (CompletionException wrapper) {
            if (wrapper.getCause() instanceof QuorateException failure && ":raft/no-space".equals(failure.code())) {
                report(Problem.NO_SPACE, "is not stored yet, and will be when there is room. " + failure.getMessage());
                return;
            }
            throw wrapper;
        }
        if (seen != null && !seen.equals(wanted)) {
            LOG.warn(handler.methodName() + " changed the schedule " + name + " from " + seen + " to " + wanted
                    + ". If another service uses this name too, the two take each other's ticks;"
                    + " give each its own quorate.jobs.schedule-prefix.");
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
