package quorate.java;

import java.time.Duration;
import java.util.function.Consumer;

/** How to acquire a lock. */
public final class LockOption extends Option {
    private LockOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * How long to wait; then it fails with {@link QuorateException.Reason#LOCK_TIMEOUT}.
     *
     * @param time zero or less: only if the lock is free now; without this option the server's {@code default-command-timeout}
     * @return the option
     */
    public static LockOption timeout(Duration time) {
        Args.given(time, "time");
        return new LockOption("timeout", "timeout-ms", Args.waitMillis(time));
    }

    /**
     * Makes it a semaphore: so many may hold it at the same time.
     *
     * @param n the same number everywhere
     * @return the option
     */
    public static LockOption permits(int n) {
        return new LockOption("permits", "permits", Args.atLeast(1, n, "permits"));
    }

    /**
     * A note for others to see, by {@link KvStore#leader}.
     *
     * @param text any text
     * @return the option
     */
    public static LockOption note(String text) {
        Args.given(text, "text");
        return new LockOption("note", "note", text);
    }

    /**
     * Calls a listener once if the lock is lost before it is released.
     *
     * @param listener gets the lost grant
     * @return the option
     */
    public static LockOption onLost(Consumer<Grant> listener) {
        Args.given(listener, "listener");
        return new LockOption("onLost", "on-lost", Clj.action(Grant::new, listener::accept));
    }
}
