package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.util.function.Supplier;

/** Transactions over shared data: {@code quorate.data/dosync}. */
final class Transactions {
    private static final ThreadLocal<Boolean> RUNNING = ThreadLocal.withInitial(() -> false);

    private static final IFn TRANSACT = Clj.function("quorate.data", "transact");

    private Transactions() {}

    /** Whether this thread is inside a transaction. */
    static boolean running() {
        return RUNNING.get();
    }

    /** Rejects a call that cannot take part in the enclosing transaction. */
    static void outside(String call) {
        if (running()) {
            throw QuorateException.invalid(call
                    + " cannot take part in atomically, whose body may be retried or rolled back; call it"
                    + " before or after.");
        }
    }

    @SuppressWarnings("unchecked")
    static <T> T run(Object store, IPersistentMap options, Supplier<T> body) {
        return (T) Clj.call(() -> TRANSACT.invoke(store, options, new AFn() {
            @Override
            public Object invoke() {
                boolean nested = running();
                RUNNING.set(true);
                try {
                    return body.get();
                } finally {
                    RUNNING.set(nested);
                }
            }
        }));
    }
}
