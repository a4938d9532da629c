package quorate.impl;

import java.util.concurrent.CompletableFuture;
import java.util.function.Supplier;

/** A transaction of another system, such as a database, that is open on a thread. A framework's starter finds it. */
public abstract class OuterTransaction {
    /** A write that waits for the transaction's outcome. Both methods are called on the transaction's thread. */
    public interface Part {
        /** Blocks until a crash can no longer lose the write. Throws if the transaction must not commit. */
        void prepare();

        /** Returns a future of the first attempt to apply or undo the write. It never fails. */
        CompletableFuture<?> finish(boolean mayHaveCommitted);
    }

    private static volatile Supplier<OuterTransaction> finder;

    /** For subclasses. */
    protected OuterTransaction() {}

    /** Sets what {@link #current} calls, for all stores; null for nothing. */
    public static void findWith(Supplier<OuterTransaction> source) {
        finder = source;
    }

    /** This thread's transaction, or null if it has none or its outcome is known. */
    public static OuterTransaction current() {
        var source = finder;
        return source == null ? null : source.get();
    }

    /** Whether any thread of this JVM can have one. */
    public static boolean isPossible() {
        return finder != null;
    }

    /** Adds a write. Throws if the transaction is already committing, and {@link Part#prepare} does. */
    public abstract void join(Part part);
}
