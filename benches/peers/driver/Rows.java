import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.StringJoiner;
import java.util.TreeMap;

/** The output of figures: JSON to the file, readable lines to stdout. */
final class Rows {
    private static final List<String> LATENCIES = List.of("p50_us", "p99_us", "p999_us", "max_us");

    private final Path file;
    /** Rows of the current run, which are written at its end. */
    private final List<String> held = new ArrayList<>();

    /** Writes to {@code file}, and deletes its old contents unless {@code append}. */
    Rows(final Path file, final boolean append) throws IOException {
        this.file = file;
        Files.createDirectories(file.toAbsolutePath().getParent());
        if (!append) {
            Files.writeString(file, "");
        }
    }

    /** One measured run, with the figures {@code ops seconds p50_us ...}. */
    void run(final PeerSystem system, final int inFlight, final int bytes, final int round, final Map<String, String> figures) {
        final double rate = rate(figures);
        final StringJoiner line = head(system.name(), system.variant(), inFlight, bytes, round)
            .add("\"seconds\":" + figures.get("seconds"))
            .add(String.format(Locale.ROOT, "\"ops_per_s\":%.1f", rate));
        for (final String latency : LATENCIES) {
            if (figures.containsKey(latency)) {
                line.add("\"" + latency + "\":" + figures.get(latency));
            }
        }
        held.add(line.add("\"more\":{\"fsync\":" + text(system.fsync()) + "}").toString());
        System.out.printf(Locale.ROOT, "%-16s %-5s round %d  n %5d  %9.0f ops/s  p50 %s us  p99 %s us%n", system.name(), system.variant(),
            round, inFlight, rate, figures.get("p50_us"), figures.get("p99_us"));
    }

    /** Commands a second. */
    static double rate(final Map<String, String> figures) {
        return Double.parseDouble(figures.get("ops")) / Double.parseDouble(figures.get("seconds"));
    }

    /** Adds the sync calls of each process for {@code commands} commands. Returns the total calls per command. */
    double syncs(final String system, final int inFlight, final int bytes, final long commands,
        final List<Map<String, Long>> calls, final String fsync) throws IOException {
        if (commands == 0) {
            throw new IOException("No command was applied.");
        }
        final Map<String, Long> all = new TreeMap<>();
        final List<String> nodes = new ArrayList<>();
        for (final Map<String, Long> node : calls) {
            node.forEach((call, count) -> all.merge(call, count, Long::sum));
            nodes.add(String.valueOf(sum(node)));
        }
        final double each = (double) sum(all) / commands;
        final StringJoiner counted = new StringJoiner(",", "{", "}");
        all.forEach((call, count) -> counted.add("\"" + call + "\":" + count));
        held.add(head(system, "durability", inFlight, bytes, 1).add("\"more\":{\"syncs_per_command\":"
            + String.format(Locale.ROOT, "%.4f", each) + ",\"commands\":" + commands + ",\"syncs_of_nodes\":"
            + nodes + ",\"call\":" + text(all.isEmpty() ? "none" : String.join(", ", all.keySet())) + ",\"calls\":" + counted + ",\"fsync\":"
            + text(fsync) + "}").toString());
        System.out.printf(Locale.ROOT, "%-16s n %5d  %d commands, syncs of the nodes %s, %.3f a command (%s)%n", system,
            inFlight, commands, nodes, each, counted);
        return each;
    }

    /** Counts sync calls, without sync_file_range, which starts writing but makes nothing durable. */
    private static long sum(final Map<String, Long> calls) {
        return calls.entrySet().stream().filter(call -> !call.getKey().equals("sync_file_range"))
            .mapToLong(Map.Entry::getValue).sum();
    }

    private static StringJoiner head(final String system, final String variant, final int inFlight, final int bytes,
        final int round) {
        return new StringJoiner(",", "{", "}").add("\"part\":\"peers\"").add("\"system\":" + text(system))
            .add("\"variant\":" + text(variant)).add("\"n\":" + inFlight).add("\"bytes\":" + bytes)
            .add("\"round\":" + round);
    }

    /** A JSON string. The text must need no escaping. */
    static String text(final String plain) {
        return '"' + plain.replace("\\", "\\\\").replace("\"", "\\\"") + '"';
    }

    /** Writes the rows since the last call, with the share of processor time that the host took meanwhile. */
    void keep(final double stolen) throws IOException {
        final String more = String.format(Locale.ROOT, "$0\"stolen\":%.3f,", stolen);
        final StringBuilder lines = new StringBuilder();
        held.forEach(line -> lines.append(line.replaceFirst("\"more\"\\s*:\\s*\\{(?!\\s*})", more)).append('\n'));
        Files.writeString(file, lines, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        held.clear();
    }
}
