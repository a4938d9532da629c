package quorate.java;

import clojure.lang.Keyword;
import java.util.List;
import java.util.Locale;

/**
 * A server's or client's view of itself and the cluster.
 *
 * @param name the server's name
 * @param role its Raft role
 * @param leader the name of the leader, or null while there is none
 * @param term the Raft term
 * @param index the last applied log index
 * @param members the names of all servers of the cluster
 * @param problem the current problem and its remedy, or else what the server waits for; null if healthy
 */
public record Status(
        String name, Role role, String leader, long term, long index, List<String> members, String problem) {
    /** Roles of a server. */
    public enum Role {
        /** Has not yet bootstrapped or joined a cluster. */
        WAITING,
        /** Replicates data but does not vote. */
        LEARNER,
        /** Follows a leader. */
        FOLLOWER,
        /** Is running for election. */
        CANDIDATE,
        /** Leads the cluster. */
        LEADER,
        /** Has been closed. */
        CLOSED,
        /** Is a client, not a member. */
        CLIENT
    }

    static Status of(Object status) {
        Keyword role = Clj.get(status, "role");
        List<Object> members = Clj.get(status, "members");
        String problem = Clj.get(status, "problem");
        return new Status(
                Clj.get(status, "name"),
                Role.valueOf(role.getName().toUpperCase(Locale.ROOT)),
                Clj.get(status, "leader"),
                Clj.number(status, "term"),
                Clj.number(status, "index"),
                members == null
                        ? List.of()
                        : members.stream()
                                .map(member -> Clj.<String>get(member, "name"))
                                .toList(),
                problem == null ? Clj.get(status, "waiting-for") : problem);
    }
}
