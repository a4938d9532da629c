package quorate.java;

import java.time.Duration;
import java.util.function.Consumer;

/** An option of {@link KvStore#acquire}. */
public final class LockOption extends Option {
    private LockOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Sets how long to wait before failing with {@link QuorateException.Reason#LOCK_TIMEOUT}.
     *
     * @param time zero or negative to acquire only a free lock; defaults to {@code default-command-timeout}
     * @return the option
     */
    public static LockOption timeout(Duration time) {
        Args.given(time, "time");
        return new LockOption("timeout", "timeout-ms", Args.waitMillis(time));
    }

    /**
     * Turns the lock into a semaphore.
     *
     * @param n the number of permits; the smallest among a caller and those ahead of it applies
     * @return the option
     */
    public static LockOption permits(int n) {
        return new LockOption("permits", "permits", Args.atLeast(1, n, "permits"));
    }

    /**
     * Attaches a note that others can read through {@link KvStore#leader}.
     *
     * @param text any string
     * @return the option
     */
    public static LockOption note(String text) {
        Args.given(text, "text");
        return new LockOption("note", "note", text);
    }

    /**
     * Calls a listener once if the lock is lost before it is released.
     *
     * @param listener receives the lost grant
     * @return the option
     */
    public static LockOption onLost(Consumer<Grant> listener) {
        Args.given(listener, "listener");
        return new LockOption("onLost", "on-lost", Clj.action(Grant::new, listener::accept));
    }
}
