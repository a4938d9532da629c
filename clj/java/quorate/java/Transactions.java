package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import java.util.function.Supplier;

/** Transactions over shared data: {@code quorate.data/dosync}. */
final class Transactions {
    private static final ScopedValue<Boolean> RUNNING = ScopedValue.newInstance();

    private static final IFn TRANSACT = Clj.function("quorate.data", "transact");
    private static final IFn NOTE_READ = Clj.function("quorate.impl.data.overwrite", "note-read!");
    private static final IFn HAS_READ = Clj.function("quorate.impl.data.overwrite", "read?");

    private Transactions() {}

    /** Whether this thread is inside a transaction. */
    static boolean running() {
        return RUNNING.isBound();
    }

    /** Rejects a call that cannot take part in the enclosing transaction. */
    static void outside(String call) {
        if (running()) {
            throw QuorateException.invalid(call
                    + " cannot take part in atomically, whose body may be retried or rolled back; call it"
                    + " before or after.");
        }
    }

    /** Records that the enclosing transaction, if any, was given the value of {@code key} in {@code ref}. */
    static void noteRead(Object ref, Object key) {
        NOTE_READ.invoke(ref, key);
    }

    /** Whether {@link #noteRead} was called in this attempt of the enclosing transaction. */
    static boolean hasRead(Object ref, Object key) {
        return (Boolean) HAS_READ.invoke(ref, key);
    }

    @SuppressWarnings("unchecked")
    static <T> T run(Object store, IPersistentMap options, Supplier<T> body) {
        return (T) Clj.call(() -> TRANSACT.invoke(store, options, new AFn() {
            @Override
            public Object invoke() {
                return ScopedValue.where(RUNNING, true).call(body::get);
            }
        }));
    }
}
