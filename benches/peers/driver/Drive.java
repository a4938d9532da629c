import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.stream.Collectors;

/** Compares the systems: each round measures every system on a new cluster, with one line of figures for each run. */
public final class Drive {
    /** How many of three nodes must sync a command before it is acknowledged. */
    private static final int MAJORITY = 2;

    private final Settings settings;
    private final Rows rows;
    private final List<String> failures = new ArrayList<>();

    private Drive(final Settings settings) throws IOException {
        this.settings = settings;
        rows = new Rows(settings.out(), settings.append());
    }

    public static void main(final String[] args) throws IOException, InterruptedException {
        final Settings settings;
        try {
            settings = Settings.read(args);
        } catch (final IllegalArgumentException nonsense) {
            System.err.println(nonsense.getMessage());
            System.exit(2);
            return;
        }
        final Drive drive = new Drive(settings);
        drive.run();
        drive.failures.forEach(failure -> System.err.println("FAILED: " + failure));
        final boolean complete = System.getenv("PEERS_MISSING") == null || List.of(args).contains("--only");
        System.exit(!drive.failures.isEmpty() ? 1 : complete ? 0 : 3);
    }

    private void run() throws InterruptedException {
        for (int i = 0; i < settings.rounds(); i++) {
            final int round = settings.firstRound() + i;
            for (final List<PeerSystem> together : settings.groups()) {
                final String names = together.stream().map(PeerSystem::name).collect(Collectors.joining(", "));
                attempt(names + ", round " + round, () -> measure(together, round));
            }
        }
        if (settings.syncs()) {
            for (final PeerSystem system : settings.systems().stream().filter(system -> !system.throughClojure()).toList()) {
                for (final int inFlight : settings.countInFlight()) {
                    attempt(system.name() + ", counting syncs", () -> count(system, inFlight));
                }
            }
        }
    }

    private interface Part {
        void run() throws IOException, InterruptedException;
    }

    private void attempt(final String what, final Part part) throws InterruptedException {
        try {
            final StolenTime stolen = new StolenTime();
            try {
                part.run();
            } finally {
                rows.keep(stolen.share());
            }
        } catch (final IOException | RuntimeException failure) {
            System.err.println(what + ": " + failure);
            failures.add(what);
        }
    }

    private void measure(final List<PeerSystem> together, final int round) throws IOException, InterruptedException {
        try (Turns turns = new Turns(settings)) {
            for (final PeerSystem system : together) {
                turns.add(system);
            }
            turns.measure(rows, round);
        }
    }

    /** Runs the nodes under strace from start to end, and divides their sync calls by the applied commands. */
    private void count(final PeerSystem system, final int inFlight) throws IOException, InterruptedException {
        try (Cluster cluster = new Cluster(system, settings.dir(), true)) {
            final Node leader = cluster.leader();
            leader.load(inFlight, settings.bytes(), 0, settings.countSeconds());
            final long commands = cluster.settle(leader);
            final double each =
                rows.syncs(system.name(), inFlight, settings.bytes(), commands, cluster.end(true), system.fsync());
            if (system.durable() && inFlight == 1 && each < MAJORITY) {
                throw new IOException("A command alone took " + each + " syncs: no majority had it on disk.");
            }
        }
    }
}
