package quorate.spring;

import java.util.Arrays;
import org.apache.commons.logging.LogFactory;

/** Starts the starter's own threads, and inspects others. */
final class Threads {
    interface Task {
        void run() throws InterruptedException;
    }

    private Threads() {}

    static void start(String name, boolean daemon, Task task) {
        Thread.ofPlatform().name(name).daemon(daemon).start(() -> {
            try {
                task.run();
            } catch (InterruptedException interrupt) {
                LogFactory.getLog(Threads.class).warn("The thread " + name + " was interrupted, and has ended.");
            }
        });
    }

    /** Such a thread waits for the shutdown hooks, and never continues. */
    static boolean isInSystemExit(Thread thread) {
        return Arrays.stream(thread.getStackTrace())
                .anyMatch(frame -> frame.getClassName().equals("java.lang.Runtime")
                        && frame.getMethodName().equals("exit"));
    }

    /** The launcher then waits for the other threads under this name. It is false while a test runner is at work. */
    static boolean hasMainReturned() {
        return Thread.getAllStackTraces().keySet().stream()
                .anyMatch(thread -> thread.getName().startsWith("DestroyJavaVM"));
    }
}
