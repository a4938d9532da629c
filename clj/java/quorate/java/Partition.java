package quorate.java;

import java.util.List;

/**
 * A range of keys with a log of its own, on some of the servers. See {@link KvStore#partitions}.
 *
 * @param number from 1, in the order of the keys
 * @param from its first key, null for the first partition; a border at a map or set is shown as {@code ["name"]}
 * @param to the first key after it, null for the last partition
 * @param servers that have it
 * @param leader the server that leads it, or null while there is none
 * @param joining servers that are getting it
 * @param leaving servers that are giving it up
 * @param pinned whether {@link KvStore#move} has chosen its servers
 * @param revision of its last write
 * @param keys how many it has
 * @param problems what is wrong: for each such server its name, a colon and a sentence
 */
public record Partition(
        int number, String from, String to, List<String> servers, String leader, List<String> joining, List<String> leaving,
        boolean pinned, long revision, long keys, List<String> problems) {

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
                problems.stream().map(one -> Clj.text(one, "server") + ": " + Clj.text(one, "problem")).toList());
    }

    private static List<String> names(Object partition, String which) {
        return List.copyOf(Clj.<List<String>>get(partition, which));
    }
}
