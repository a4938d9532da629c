package quorate.java;

import java.time.Duration;
import java.util.Optional;

/** A request to the cluster that has ended. It has no key, name or value. See {@link Cluster#observeRequests}. */
public final class Request {
    /** What a request does. */
    public enum Kind {
        /** Changes the replicated state: a put, a transaction, a lock or a job's claim or acknowledgement. */
        WRITE,
        /** Reads keys, or loads a cache. */
        READ,
        /** Waits until this process has caught up, for example to confirm a transaction that writes nothing. */
        SYNC,
        /** Administers the cluster, as a membership change or a backup does. */
        ADMIN
    }

    private final Object inner;

    Request(Object inner) {
        this.inner = inner;
    }

    /**
     * Returns what the request did.
     *
     * @return never null
     */
    public Kind kind() {
        return Clj.constant(inner, "kind", Kind.class);
    }

    /**
     * Returns the time from submission to the answer.
     *
     * @return the latency, including any failover, but not the wait for a lock or job to become available
     */
    public Duration latency() {
        return Duration.ofNanos(Clj.number(inner, "nanos"));
    }

    /**
     * Returns why the request failed.
     *
     * @return empty if the cluster answered it, even if a condition did not hold
     */
    public Optional<QuorateException.Reason> failure() {
        return Optional.ofNullable(Clj.text(inner, "error")).map(QuorateException.Reason::of);
    }

    @Override
    public String toString() {
        return "Request[kind=" + kind() + ", latency=" + latency() + ", failure=" + failure() + "]";
    }
}
