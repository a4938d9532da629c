import java.io.IOException;
import java.net.DatagramSocket;
import java.net.InetSocketAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Comparator;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** The processes of a system, with their data in temporary directories, which are removed at the end. */
final class Cluster implements AutoCloseable {
    static final int NODES = 3;
    /** Ports for each node. Aeron needs the most: ingress, consensus, log, catch-up, archive. */
    private static final int PORTS = 5;
    /** Time limit for starting, for an election, and for equal states, in seconds. */
    private static final double PATIENCE_S = 40;

    private final Path dir;
    private final Path fast;
    private final List<Node> nodes = new ArrayList<>();
    private final Thread atExit = new Thread(this::remove);

    /** Starts the processes and waits for a leader. */
    Cluster(final PeerSystem system, final Path disk, final boolean traced) throws IOException, InterruptedException {
        dir = Files.createTempDirectory(disk, "quorate-peers-");
        fast = Files.createTempDirectory(Path.of("/dev/shm"), "quorate-peers-");
        Runtime.getRuntime().addShutdownHook(atExit);
        try {
            final String ports = ports();
            for (int node = 0; node < system.processes(); node++) {
                final String own = system.dialect().name(node);
                final List<String> command = system.command(node, ports, dir.resolve(own), fast.resolve(own));
                nodes.add(new Node(command, system, dir, own, traced));
            }
            for (final Node node : nodes) {
                node.answer(PATIENCE_S);
            }
            leader();
        } catch (final IOException | InterruptedException | RuntimeException failure) {
            close();
            throw failure;
        }
    }

    /** Waits until exactly one node reports that it leads, and returns it. Fails after the time limit. */
    Node leader() throws IOException, InterruptedException {
        final long limit = System.nanoTime() + (long) (PATIENCE_S * 1e9);
        while (System.nanoTime() < limit) {
            final List<Node> leaders = new ArrayList<>();
            for (final Node node : nodes) {
                if (node.facts().get("leads").equals("true")) {
                    leaders.add(node);
                }
            }
            if (leaders.size() == 1) {
                return leaders.get(0);
            }
            Thread.sleep(50);
        }
        throw new IOException("No leader was elected within " + PATIENCE_S + " s.");
    }

    /** Waits until every node has applied as many commands as {@code leader}, and returns their number. */
    long settle(final Node leader) throws IOException, InterruptedException {
        final String applied = leader.facts().get("applied");
        final long limit = System.nanoTime() + (long) (PATIENCE_S * 1e9);
        for (final Node node : nodes) {
            String own = node.facts().get("applied");
            while (!own.equals(applied)) {
                if (System.nanoTime() > limit) {
                    throw new IOException("A node applied " + own + " commands, the leader " + applied + ".");
                }
                Thread.sleep(20);
                own = node.facts().get("applied");
            }
        }
        return Long.parseLong(applied);
    }

    /** Shuts all processes down. With strace, returns the calls of each. */
    List<Map<String, Long>> end(final boolean traced) throws IOException, InterruptedException {
        for (final Node node : nodes) {
            node.release();
        }
        final List<Map<String, Long>> calls = new ArrayList<>();
        for (final Node node : nodes) {
            node.ended();
            if (traced) {
                calls.add(node.calls());
            }
        }
        return calls;
    }

    @Override
    public void close() {
        remove();
        Runtime.getRuntime().removeShutdownHook(atExit);
    }

    private void remove() {
        nodes.forEach(Node::close);
        remove(dir);
        remove(fast);
    }

    private static void remove(final Path dir) {
        try (Stream<Path> files = Files.walk(dir)) {
            for (final Path file : (Iterable<Path>) files.sorted(Comparator.reverseOrder())::iterator) {
                Files.deleteIfExists(file);
            }
        } catch (final IOException failure) {
            System.err.println(dir + " could not be removed: " + failure);
        }
    }

    /** Free ports of each node, for TCP and for UDP: 1/2/3/4/5,... All are bound at the same time, so that they differ. */
    private static String ports() throws IOException {
        final List<ServerSocket> tcp = new ArrayList<>();
        final List<DatagramSocket> udp = new ArrayList<>();
        try {
            final List<String> nodes = new ArrayList<>();
            for (int node = 0; node < NODES; node++) {
                final List<String> own = new ArrayList<>();
                for (int port = 0; port < PORTS; port++) {
                    final ServerSocket socket = new ServerSocket();
                    tcp.add(socket);
                    socket.bind(new InetSocketAddress("127.0.0.1", 0));
                    udp.add(new DatagramSocket(new InetSocketAddress("127.0.0.1", socket.getLocalPort())));
                    own.add(String.valueOf(socket.getLocalPort()));
                }
                nodes.add(String.join("/", own));
            }
            return String.join(",", nodes);
        } finally {
            for (final ServerSocket socket : tcp) {
                socket.close();
            }
            udp.forEach(DatagramSocket::close);
        }
    }
}
