package quorate.java;

import clojure.lang.IFn;
import java.time.Duration;

/** Asks a server or client for the effective version of its state machine. */
final class MachineVersions {
    private static final IFn EFFECTIVE = Clj.function("quorate.raft", "machine-version");
    private static final IFn AWAIT = Clj.function("quorate.raft", "await-machine-version");

    private MachineVersions() {}

    static long effective(Object node) {
        return (Long) Clj.call(() -> EFFECTIVE.invoke(node));
    }

    static long await(Object node, long version, Duration timeout) {
        Args.given(timeout, "timeout");
        Transactions.outside("awaitMachineVersion");
        long millis = Args.requestMillis(timeout);
        return (Long) Clj.call(() -> AWAIT.invoke(node, version, Clj.map("timeout-ms", millis)));
    }
}
