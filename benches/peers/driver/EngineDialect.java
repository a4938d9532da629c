import java.nio.file.Path;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.StringJoiner;

/** The protocol of {@code quorate-bench node}, see benches/engine/src/ask.rs. */
final class EngineDialect implements Dialect {
    private static final Map<String, String> NAMES =
        Map.of("index", "applied", "p50", "p50_us", "p99", "p99_us", "p999", "p999_us", "max", "max_us");

    @Override
    public List<String> arguments(
        final String key, final int index, final String ports, final Path dir, final Path fast) {
        final StringJoiner servers = new StringJoiner(",");
        final String[] nodes = ports.split(",");
        for (int node = 0; node < nodes.length; node++) {
            servers.add(name(node) + "=127.0.0.1:" + nodes[node].split("/")[0]);
        }
        return List.of("node", "--name", name(index), "--servers", servers.toString(), "--machine", "counter",
            "--dir", dir.toString());
    }

    /** It always warms up for a second. */
    @Override
    public String load(final int inFlight, final int bytes, final double warm, final double seconds) {
        return "load " + inFlight + " " + Math.max(1, Math.round(warm + seconds - 1)) + " " + bytes;
    }

    @Override
    public String line(final String said) {
        return said.replaceFirst("^ok ", "= ").replaceFirst("^failed ", "! ");
    }

    @Override
    public Map<String, String> answer(final String name, final Map<String, String> said) {
        final Map<String, String> answer = new HashMap<>();
        said.forEach((what, value) -> answer.put(NAMES.getOrDefault(what, what), value));
        // The bootstrap node leads before the others become voters, and until then commits without replication.
        answer.put("leads", String.valueOf(name.equals(said.get("leader")) && "3".equals(said.get("voters"))));
        return answer;
    }
}
