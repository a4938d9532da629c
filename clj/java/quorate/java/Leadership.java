package quorate.java;

import java.util.Optional;

/**
 * The Raft leader as one process sees it. See {@link Cluster#watch}. To run a task in one process only, use
 * {@link KvStore#lead} instead.
 *
 * @param leader the leader's name; empty while this process is not in contact with a quorum
 * @param term the Raft term
 * @param leading whether this process is the leader
 */
public record Leadership(Optional<String> leader, long term, boolean leading) {
    static Leadership of(Status status) {
        return new Leadership(Optional.ofNullable(status.leader()), status.term(), status.role() == Status.Role.LEADER);
    }

    /**
     * Tests whether this process is in contact with a leader that a quorum follows.
     *
     * @return false during an election, an outage or a client's failover
     */
    public boolean hasQuorum() {
        return leader.isPresent();
    }
}
