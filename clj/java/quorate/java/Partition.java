package quorate.java;

import java.util.List;

/**
 * A key range with its own Raft log. See {@link KvStore#partitions}.
 *
 * @param number from 1, in order of creation
 * @param from the inclusive lower bound, null for the first partition; a split key at a map or set is shown as
 *     {@code ["name"]}
 * @param to the exclusive upper bound, null for the last partition
 * @param servers the replicas
 * @param leader the server that leads it, or null while there is none
 * @param joining replicas being added
 * @param leaving replicas being removed
 * @param pinned whether {@link KvStore#move} has chosen its servers
 * @param revision the revision of the last write
 * @param keys the number of keys
 * @param problems one {@code server: description} string per problem
 */
public record Partition(
        int number,
        String from,
        String to,
        List<String> servers,
        String leader,
        List<String> joining,
        List<String> leaving,
        boolean pinned,
        long revision,
        long keys,
        List<String> problems) {

    static Partition of(Object partition) {
        List<Object> problems = Clj.get(partition, "problems");
        return new Partition(
                (int) Clj.number(partition, "partition"),
                Clj.text(partition, "from"),
                Clj.text(partition, "to"),
                names(partition, "servers"),
                Clj.text(partition, "leader"),
                names(partition, "joining"),
                names(partition, "leaving"),
                Clj.truth(partition, "pinned?"),
                Clj.number(partition, "revision"),
                Clj.number(partition, "keys"),
                problems.stream()
                        .map(one -> Clj.text(one, "server") + ": " + Clj.text(one, "problem"))
                        .toList());
    }

    private static List<String> names(Object partition, String which) {
        return List.copyOf(Clj.<List<String>>get(partition, which));
    }
}
