import java.io.IOException;
import java.util.ArrayList;
import java.util.Collections;
import java.util.Comparator;
import java.util.HashMap;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/** Interleaves runs on fresh clusters of several systems, so that changes in machine speed affect them all alike. */
final class Turns implements AutoCloseable {
    private final Settings settings;
    private final Map<Cluster, PeerSystem> clusters = new LinkedHashMap<>();

    Turns(final Settings settings) {
        this.settings = settings;
    }

    /** Starts a cluster of {@code system} and warms it up. */
    void add(final PeerSystem system) throws IOException, InterruptedException {
        final Cluster cluster = new Cluster(system, settings.dir(), false);
        clusters.put(cluster, system);
        cluster.leader().load(system.warmInFlight(), settings.bytes(), 0, settings.warmFirst());
    }

    /** Records the median run for each system and concurrency level, then shuts the clusters down. */
    void measure(final Rows rows, final int round) throws IOException, InterruptedException {
        final List<Cluster> order = new ArrayList<>(clusters.keySet());
        for (final int inFlight : settings.inFlight()) {
            final Map<Cluster, List<Map<String, String>>> turns = new HashMap<>();
            for (int turn = 0; turn < settings.turns(); turn++) {
                for (final Cluster cluster : order) {
                    turns.computeIfAbsent(cluster, first -> new ArrayList<>()).add(turn(cluster, inFlight));
                }
                Collections.reverse(order);
            }
            clusters.forEach((cluster, system) ->
                rows.run(system, inFlight, settings.bytes(), round, median(turns.get(cluster))));
        }
        for (final Cluster cluster : order) {
            cluster.end(false);
        }
    }

    private Map<String, String> turn(final Cluster cluster, final int inFlight)
        throws IOException, InterruptedException {
        final Node leader = cluster.leader();
        final String term = leader.facts().get("term");
        final Map<String, String> figures =
            leader.load(inFlight, settings.bytes(), settings.warm(), settings.seconds());
        final Map<String, String> facts = leader.facts();
        if (!facts.get("leads").equals("true") || !facts.get("term").equals(term)) {
            throw new IOException("The leader of " + clusters.get(cluster).name() + " changed with " + inFlight
                + " in flight, so the figures are invalid.");
        }
        cluster.settle(leader);
        return figures;
    }

    private static Map<String, String> median(final List<Map<String, String>> turns) {
        return turns.stream().sorted(Comparator.comparingDouble(Rows::rate)).toList().get(turns.size() / 2);
    }

    @Override
    public void close() {
        clusters.keySet().forEach(Cluster::close);
    }
}
