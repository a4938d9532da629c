package quorate.java;

import java.util.Optional;

/**
 * The Raft leader as one process sees it. See {@link Cluster#watch}. To run a task in one process only, use
 * {@link KvStore#lead} instead.
 *
 * @param leader the leader's name; empty while this process is not in contact with a quorum
 * @param term the Raft term
 * @param leading whether this process is the leader. A {@link ReplicatedState} must also have applied all that earlier
 *     leaders committed, so that it never acts on the past
 */
public record Leadership(Optional<String> leader, long term, boolean leading) {
    static Leadership of(Status status, boolean mayLead) {
        boolean leading = mayLead && status.role() == Status.Role.LEADER;
        return new Leadership(Optional.ofNullable(status.leader()), status.term(), leading);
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
