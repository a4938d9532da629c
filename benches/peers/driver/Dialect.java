import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.Map;

/** How to start and query a node's process. The defaults implement the protocol of peers.Main. */
interface Dialect {
    Dialect COMMON = new Dialect() { };

    /** The name of the node number {@code index}. */
    default String name(final int index) {
        return String.valueOf((char) ('a' + index));
    }

    /** The arguments for node {@code index} of system {@code key}. {@code ports} covers all nodes: 1/2/3/4/5,... */
    default List<String> arguments(
        final String key, final int index, final String ports, final Path dir, final Path fast) {
        return List.of(key, String.valueOf(index), ports, dir.toString(), fast.toString());
    }

    /** The request to run a load for {@code seconds}, after a warm-up of {@code warm} seconds. */
    default String load(final int inFlight, final int bytes, final double warm, final double seconds) {
        return String.format(Locale.ROOT, "load %d %d %.3f %.3f", inFlight, bytes, warm, seconds);
    }

    /** Normalizes an output line: a response starts with "= ", a failure with "! ". */
    default String line(final String said) {
        return said;
    }

    /** Translates a response of node {@code name} to the field names of the common protocol. */
    default Map<String, String> answer(final String name, final Map<String, String> said) {
        return said;
    }
}
