package quorate.impl;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Polls busy {@link Runner}s for blocked items. All runners share one thread, since a JVM may have a thousand clients.
 * It exits when they are idle, so it does not pin the class loader.
 */
final class Lookout {
    static final long LOOK_NS = TimeUnit.MILLISECONDS.toNanos(25);

    private static final Set<Runner> BUSY = ConcurrentHashMap.newKeySet();
    private static boolean running;

    private Lookout() {}

    static synchronized void add(Runner runner) {
        if (!running) {
            Thread thread = Thread.ofPlatform().name("quorate-lookout").daemon().inheritInheritableThreadLocals(false)
                    .unstarted(Lookout::run);
            thread.setContextClassLoader(Lookout.class.getClassLoader());
            thread.start();
            running = true;
        }
        BUSY.add(runner);
    }

    static void remove(Runner runner) {
        BUSY.remove(runner);
    }

    private static synchronized boolean needed() {
        running = !BUSY.isEmpty();
        return running;
    }

    private static void run() {
        while (needed()) {
            LockSupport.parkNanos(LOOK_NS);
            try {
                for (Runner runner : BUSY) {
                    Runner.guarded(runner::look);
                }
            } catch (OutOfMemoryError full) {
                Runner.uncaught(full);
            }
        }
    }
}
