package quorate.java;

import java.time.Duration;

/** How a shared value, map or set keeps its entries. */
public final class DataOption extends Option {
    private DataOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Each entry ends so long after its last write, or up to some seconds later.
     *
     * @param life more than zero
     * @return the option
     */
    public static DataOption expiresAfter(Duration life) {
        Args.given(life, "life");
        return new DataOption("expiresAfter", "ttl-ms", Args.positiveMillis(life));
    }

    /**
     * Each entry ends when the program that wrote it closes its store, or has been dead for some seconds.
     *
     * @return the option
     */
    public static DataOption whileOpen() {
        return new DataOption("whileOpen", "while-alive?", true);
    }

    /**
     * How long changes may take.
     *
     * @param time more than zero; without this option the server's {@code default-command-timeout}
     * @return the option
     */
    public static DataOption timeout(Duration time) {
        Args.given(time, "time");
        return new DataOption("timeout", "timeout-ms", Args.requestMillis(time));
    }
}
