import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;

/**
 * A system that is measured.
 *
 * @param key as {@code --only} names it
 * @param name as the tables name it
 * @param fsync a description of its syncs, according to its settings; the counts are measured
 * @param program the command that starts a node; the arguments of its dialect are appended
 * @param settings changed settings, passed as environment variables PEERS_NAME
 */
record PeerSystem(String key, String name, String fsync, List<String> program, Map<String, String> settings) {
    PeerSystem(final String key, final String name, final String fsync, final List<String> program) {
        this(key, name, fsync, program, Map.of());
    }

    Dialect dialect() {
        return key.equals("quorate") ? new EngineDialect() : Dialect.COMMON;
    }

    /** Whether it is Quorate in JVMs, which has the engine's log and syncs. */
    boolean throughClojure() {
        return key.equals("clojure") || key.equals("edn");
    }

    /** How many processes it has: fluree/raft, without a transport, has its three nodes in one. */
    int processes() {
        return key.equals("fluree") ? 1 : 3;
    }

    /**
     * Commands in flight during the warm-up of a new cluster, which compiles code, connects nodes, and fills log files.
     * fluree/raft does not answer for more than 30 s if a new JVM gets 1,024 commands at once.
     */
    int warmInFlight() {
        return key.equals("fluree") ? 64 : 1024;
    }

    /** Whether it promises that a majority has a command on disk before the acknowledgement. */
    boolean durable() {
        return !key.equals("fluree");
    }

    /** The kind of its entries. */
    String variant() {
        return key.equals("fluree") || key.equals("edn") ? "edn" : "bytes";
    }

    /** This system with other settings, each NAME=VALUE, which become part of its name. */
    PeerSystem with(final List<String> changes) {
        final Map<String, String> changed = new TreeMap<>();
        for (final String change : changes) {
            final int at = change.indexOf('=');
            if (at < 1) {
                throw new IllegalArgumentException(change + " is not NAME=VALUE.");
            }
            changed.put("PEERS_" + change.substring(0, at), change.substring(at + 1).replace(';', ','));
        }
        final String suffix = changes.isEmpty() ? "" : " " + String.join(" ", changes);
        return new PeerSystem(key, name + suffix, fsync, program, changed);
    }

    /** The command line of one node. */
    List<String> command(final int index, final String ports, final Path dir, final Path fast) {
        final List<String> words = new ArrayList<>(program);
        words.addAll(dialect().arguments(key, index, ports, dir, fast));
        return words;
    }
}
