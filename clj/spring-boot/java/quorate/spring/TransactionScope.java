package quorate.spring;

import clojure.java.api.Clojure;
import clojure.lang.Var;
import java.util.ArrayList;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import quorate.impl.Answer;
import quorate.impl.OuterTransaction;
import quorate.impl.Scope;

/**
 * What one of Spring's transactions means for Quorate. It does not commit if its thread's job was interrupted, its puts
 * wait for its outcome, and the registry's locks last until then. Only the transaction's thread uses it.
 */
final class TransactionScope extends OuterTransaction implements TransactionSynchronization {
    private static final Log LOG = LogFactory.getLog(TransactionScope.class);

    /** It is unbound until the first queue is opened, and no thread has a job until then. */
    private static final Var INTERRUPTION = (Var) Clojure.var("quorate.impl.queues.workers", "interruption");

    /** An unlock that waits for the transaction's end. */
    interface Unlock {
        /** Throws if the lock has not protected the transaction. */
        void check();

        void run();
    }

    private final List<Part> puts = new ArrayList<>();
    private final List<Unlock> unlocks = new ArrayList<>();

    /** How many puts preceded each savepoint. */
    private final Map<Object, Integer> savepoints = new IdentityHashMap<>();

    private boolean committing;
    private boolean committed;

    private TransactionScope() {}

    /** The scope of this thread's transaction, or null if it has none or that has committed. */
    static TransactionScope ofThisThread() {
        if (!TransactionSynchronizationManager.isSynchronizationActive()
                || !TransactionSynchronizationManager.isActualTransactionActive()) {
            return null;
        }
        for (TransactionSynchronization registered : TransactionSynchronizationManager.getSynchronizations()) {
            if (registered instanceof TransactionScope scope) {
                return scope.committed ? null : scope;
            }
        }
        TransactionScope scope = new TransactionScope();
        TransactionSynchronizationManager.registerSynchronization(scope);
        // The scope hears of the outcome first, but the checks should come last.
        TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
            @Override
            public void beforeCommit(boolean readOnly) {
                scope.prepare();
            }
        });
        return scope;
    }

    @Override
    public int getOrder() {
        return HIGHEST_PRECEDENCE;
    }

    @Override
    public void join(Part put) {
        puts.add(put);
        // An entity's listener may put a job while the commit flushes it.
        if (committing) {
            put.prepare();
        }
    }

    void defer(Unlock unlock) {
        unlocks.add(unlock);
    }

    /** Spring rolls back if this throws. */
    private void prepare() {
        committing = true;
        puts.forEach(Part::prepare);
        unlocks.forEach(Unlock::check);
        // Spring commits after a checked exception, such as an InterruptedException, and the job then runs again.
        if (INTERRUPTION.isBound() && INTERRUPTION.invoke() instanceof String reason) {
            throw new IllegalStateException("The transaction is rolled back, because " + reason);
        }
    }

    @Override
    public void savepoint(Object savepoint) {
        savepoints.put(savepoint, puts.size());
    }

    @Override
    public void savepointRollback(Object savepoint) {
        finish(puts.subList(Math.min(savepoints.getOrDefault(savepoint, 0), puts.size()), puts.size()), false);
    }

    @Override
    public void afterCommit() {
        committed = true;
    }

    /** A job whose transaction has an unknown outcome runs, since that loses nothing. */
    @Override
    public void afterCompletion(int status) {
        try {
            finish(puts, status != STATUS_ROLLED_BACK);
        } finally {
            for (Unlock unlock : unlocks) {
                try {
                    unlock.run();
                } catch (RuntimeException failure) {
                    LOG.error("A lock was lost, or a write under it failed, while its transaction ended.", failure);
                    // Spring would only log it. This way it still fails the thread's job.
                    Answer failed = new Answer();
                    failed.completeExceptionally(failure);
                    Scope.note(failed);
                }
            }
        }
    }

    /** Waits, also on an interrupted thread, because the store may be about to close. */
    private static void finish(List<Part> ending, boolean mayHaveCommitted) {
        ending.stream().map(put -> put.finish(mayHaveCommitted)).toList().forEach(CompletableFuture::join);
        ending.clear();
    }
}
