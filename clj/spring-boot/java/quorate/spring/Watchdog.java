package quorate.spring;

import java.util.concurrent.CountDownLatch;
import java.util.concurrent.TimeUnit;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.boot.availability.AvailabilityChangeEvent;
import org.springframework.boot.availability.LivenessState;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ApplicationListener;
import org.springframework.context.SmartLifecycle;
import quorate.java.KvStore;
import quorate.java.Status;

/** Breaks the application's liveness after a failure that only a restart can fix. */
final class Watchdog implements SmartLifecycle, DisposableBean, ApplicationListener<ApplicationReadyEvent> {
    private static final Log LOG = LogFactory.getLog(Watchdog.class);

    private final KvStore store;
    private final ApplicationContext context;
    private volatile CountDownLatch stopped = new CountDownLatch(0);
    private volatile String problem;

    Watchdog(KvStore store, ApplicationContext context) {
        this.store = store;
        this.context = context;
    }

    /** The failure, or null if there has been none. */
    String problem() {
        return problem;
    }

    void fail(String what) {
        String cause = store.status().problem();
        String message = cause == null ? what : what + " " + cause;
        LOG.error(message + " The application must be restarted.");
        problem = message;
        AvailabilityChangeEvent.publish(context, LivenessState.BROKEN);
    }

    /** Spring Boot declares the application live during startup, which would hide an earlier failure. */
    @Override
    public void onApplicationEvent(ApplicationReadyEvent event) {
        if (problem != null) {
            AvailabilityChangeEvent.publish(context, LivenessState.BROKEN);
        }
    }

    @Override
    public void start() {
        CountDownLatch latch = new CountDownLatch(1);
        stopped = latch;
        Threads.start("quorate-watchdog", true, () -> {
            while (!latch.await(250, TimeUnit.MILLISECONDS)) {
                // A test's mock of the store has no status.
                Status status = store.status();
                if (status != null && status.role() == Status.Role.CLOSED && latch.getCount() > 0) {
                    fail("Quorate's store has closed.");
                    return;
                }
            }
        });
    }

    @Override
    public void stop() {
        stopped.countDown();
    }

    @Override
    public void destroy() {
        stop();
    }

    @Override
    public boolean isRunning() {
        return stopped.getCount() > 0;
    }
}
