package quorate.cluster;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.lang.ref.Reference;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.CompletionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Collectors;
import quorate.java.Cluster;
import quorate.java.Codec;
import quorate.java.Quorate;
import quorate.java.QuorateException;
import quorate.java.ReplicatedState;
import quorate.java.ReplicatedState.Context;
import quorate.java.ReplicatedState.Step;
import quorate.java.Status;

/** The server of {@code outbox_server.clj}, in Java. */
public final class OutboxServer {
    /** What an entry takes, so that a replay lasts long enough to be seen. */
    private static final Duration WORK = Duration.ofMillis(5);
    /** How often the sender looks at the outbox without being woken. */
    private static final long RETRY_MS = 250;

    private static final int HALF_HEAP_BYTES = 128 << 20;
    private static final Pattern SNAPSHOT_INDEX = Pattern.compile("(?m)^quorate_snapshot_index (\\d+)");

    /** A payment, or with the negative of its id, its settlement. */
    public record Command(long id, String kind) {}

    /** The replicated state. */
    public record Ledger(long balance, List<Long> outbox, List<Long> journal) {
        Ledger after(long item, long newBalance) {
            List<Long> pending = new ArrayList<>(outbox);
            pending.remove(Long.valueOf(-item));
            if (item > 0) {
                pending.add(item);
            }
            List<Long> longer = new ArrayList<>(journal);
            longer.add(item);
            return new Ledger(newBalance, List.copyOf(pending), List.copyOf(longer));
        }

        String summary() {
            return "{:length %d :hash %d :balance %d :outbox #{%s}}"
                    .formatted(journal.size(), journal.hashCode(), balance, outbox.toString().replaceAll("[]\\[]", ""));
        }
    }

    private final Path folder;
    private final ReplicatedState<Ledger, Command, Long> state;
    private final Semaphore changed = new Semaphore(1);
    private volatile boolean leading;
    private byte[] ballast;

    private OutboxServer(Path folder, ReplicatedState<Ledger, Command, Long> state) {
        this.folder = folder;
        this.state = state;
    }

    private static Step<Ledger, Long> apply(Path hang, Ledger ledger, Command command, Context context) {
        LockSupport.parkNanos(WORK.toNanos());
        if (command.kind().equals(":large")) {
            Reference.reachabilityFence(new byte[HALF_HEAP_BYTES]);
        }
        while (command.kind().equals(":stuck") && Files.exists(hang)) {
            LockSupport.parkNanos(Duration.ofMillis(50).toNanos());
        }
        long price = command.id() < 0 ? 0 : context.machineVersion() < 2 ? 1 : 100;
        Ledger next = ledger.after(command.id(), ledger.balance() - price);
        return new Step<>(next, next.balance());
    }

    private static Ledger toCents(Ledger ledger, long to) {
        return to == 2 ? ledger.after(0, ledger.balance() * 100) : ledger;
    }

    private static String quoted(String text) {
        return text == null ? "nil" : '"' + text.replace("\\", "\\\\").replace("\"", "\\\"").replace('\n', ' ') + '"';
    }

    private void sendPayments() {
        while (true) {
            try {
                changed.tryAcquire(RETRY_MS, TimeUnit.MILLISECONDS);
                changed.drainPermits();
                List<Long> outbox = leading ? state.local().outbox() : List.of();
                if (!outbox.isEmpty()) {
                    long id = outbox.getFirst();
                    System.err.println("observed {:sent " + id + "}");
                    state.submit(new Command(-id, ":plain")).join();
                }
            } catch (QuorateException | CompletionException e) {
                System.err.println("The sender will try again: " + e);
            } catch (InterruptedException e) {
                return;
            }
        }
    }

    private String status() {
        Status status = state.status();
        Matcher snapshot = SNAPSHOT_INDEX.matcher(state.cluster().metrics());
        return "{:role :%s :problem %s :voters %d :version %d :index %d :snapshot-index %s}"
                .formatted(
                        status.role().name().toLowerCase(Locale.ROOT),
                        quoted(status.problem()),
                        state.cluster().members().stream().filter(Cluster.Server::voter).count(),
                        state.machineVersion(),
                        status.index(),
                        snapshot.find() ? snapshot.group(1) : "0");
    }

    private Object result(String[] words) throws IOException {
        return switch (words[0]) {
            case ":pay" -> state.submit(new Command(Long.parseLong(words[1]), words[2])).join();
            case ":read" -> state.current().summary();
            case ":local" -> state.local().summary();
            case ":journal" -> state.current().journal();
            case ":status" -> status();
            case ":hog", ":free" -> {
                ballast = new byte[words[0].equals(":hog") ? HALF_HEAP_BYTES : 0];
                yield ballast.length;
            }
            case ":backup" -> state.cluster().backup(folder.resolve("backup")).index();
            default -> throw new IllegalArgumentException("There is no command " + words[0] + ".");
        };
    }

    private String execute(String line) throws IOException {
        try {
            return "{:result " + result(line.substring(1, line.length() - 1).split(" ")) + "}";
        } catch (QuorateException | CompletionException e) {
            QuorateException failure = (QuorateException) (e instanceof CompletionException ? e.getCause() : e);
            return "{:error " + failure.code() + " :message " + quoted(failure.getMessage()) + "}";
        }
    }

    private void serve() throws IOException {
        state.watch(ledger -> {
            System.err.println("observed {:watched " + ledger.summary() + "}");
            changed.release();
        });
        state.cluster().watch(now -> {
            leading = now.leading();
            changed.release();
        });
        Thread.ofPlatform().daemon().start(this::sendPayments);
        BufferedReader in = new BufferedReader(new InputStreamReader(System.in));
        for (String line = in.readLine(); line != null; line = in.readLine()) {
            System.out.println(execute(line));
        }
    }

    /** Takes the folder, the server's name, the version of its code, the opening balance, and each NAME=ADDRESS. */
    public static void main(String[] args) throws IOException {
        Path folder = Path.of(args[0]);
        ReplicatedState.Builder<Ledger, Command, Long> builder = Quorate.<Ledger, Command, Long>stateMachine(
                        args[1],
                        new Ledger(Long.parseLong(args[3]), List.of(), List.of()),
                        (ledger, command, context) -> apply(folder.resolve("hang"), ledger, command, context))
                .codecs(Codec.record(Command.class), Codec.record(Ledger.class))
                .directory(folder.resolve(args[1]))
                .servers(Arrays.stream(args, 4, args.length)
                        .map(server -> server.split("="))
                        .collect(Collectors.toMap(server -> server[0], server -> server[1])));
        switch (args[2]) {
            case "2" -> builder.machineVersion(2).migrate(OutboxServer::toCents);
            case "3" -> builder.machineVersion(3);
            default -> {}
        }
        try (ReplicatedState<Ledger, Command, Long> state = builder.open()) {
            new OutboxServer(folder, state).serve();
        }
    }
}
