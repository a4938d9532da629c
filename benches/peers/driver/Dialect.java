import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** How a node's process is started and asked. The defaults are the protocol of peers.Main. */
interface Dialect {
    Dialect COMMON = new Dialect() { };

    /** The name of the node number {@code index}. */
    default String name(final int index) {
        return String.valueOf((char) ('a' + index));
    }

    /** The arguments of the node number {@code index} of the system {@code key}. {@code ports} are those of all nodes: 1/2/3/4/5,... */
    default List<String> arguments(final String key, final int index, final String ports, final Path dir, final Path fast) {
        return List.of(key, String.valueOf(index), ports, dir.toString(), fast.toString());
    }

    /** The question for a load of {@code seconds}, after {@code warm} seconds that do not count. */
    default String load(final int inFlight, final int bytes, final double warm, final double seconds) {
        return String.format(Locale.ROOT, "load %d %d %.3f %.3f", inFlight, bytes, warm, seconds);
    }

    /** A line of the process, beginning with "= " if it is an answer and with "! " if it is a failure. */
    default String line(final String said) {
        return said;
    }

    /** An answer of the node {@code name}, under the names of the common protocol. */
    default Map<String, String> answer(final String name, final Map<String, String> said) {
        return said;
    }
}
