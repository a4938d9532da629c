package quorate.java;

import clojure.lang.IFn;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.locks.Lock;

/** The functions of {@code quorate.locks}. */
final class Locks {
    private static final IFn LOCK = Clj.function("quorate.locks", "lock");
    private static final IFn ACQUIRE = Clj.function("quorate.locks", "acquire!");
    private static final IFn LEAD = Clj.function("quorate.locks", "lead!");
    private static final IFn LEADER = Clj.function("quorate.locks", "leader");

    private Locks() {}

    static FencedLock fencedLock(Object store, Object name) {
        return new FencedClusterLock((Lock) Clj.call(() -> LOCK.invoke(store, name)), store, name);
    }

    static CompletableFuture<Grant> acquire(Object store, Object name, LockOption... options) {
        Transactions.outside("acquire");
        return Clj.handedOver(() -> ACQUIRE.invoke(store, name, Option.map(options)), grant -> {
            if (grant == null) {
                throw QuorateException.lockTimeout(
                        "The lock " + Edn.write(name) + " is not free now; retry, or set a timeout.");
            }
            return new Grant(grant);
        });
    }

    static Registration lead(Object store, Object role, String note, Action<Grant> action) {
        Object campaign =
                Clj.call(() -> LEAD.invoke(store, role, Clj.action(Grant::new, action), Clj.map("note", note)));
        return () -> Clj.close(campaign);
    }

    static View<Optional<Leader>> leader(Object store, Object name) {
        return new View<>(Clj.call(() -> LEADER.invoke(store, name)), Leader::of);
    }
}
