package shop;

import java.time.Duration;
import java.util.concurrent.locks.LockSupport;
import org.springframework.transaction.TransactionExecution;
import org.springframework.transaction.TransactionExecutionListener;

/** An in-memory database commits too quickly to show a race with the commit. */
class SlowCommits implements TransactionExecutionListener {
    @Override
    public void beforeCommit(TransactionExecution transaction) {
        LockSupport.parkNanos(Duration.ofMillis(100).toNanos());
    }
}
