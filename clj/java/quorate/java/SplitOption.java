package quorate.java;

import java.time.Duration;

/** An option of {@link KvStore#split}. */
public final class SplitOption extends Option {
    private SplitOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Confirms a split that changes the store's behaviour, as the first one does. See {@link KvStore#checkSplit}.
     *
     * @return the option
     */
    public static SplitOption force() {
        return new SplitOption("force", "force?", true);
    }

    /**
     * Sets the replication factor, for the first split of an unpartitioned store.
     *
     * @param n the number of replicas of each partition; defaults to 3
     * @return the option
     */
    public static SplitOption replicas(int n) {
        return new SplitOption("replicas", "replicas", Args.atLeast(1, n, "replicas"));
    }

    /**
     * Sets how long to wait before failing with {@link QuorateException.Reason#COMMAND_TIMEOUT}. The split continues.
     *
     * @param time defaults to ten minutes
     * @return the option
     */
    public static SplitOption timeout(Duration time) {
        Args.given(time, "time");
        return new SplitOption("timeout", "timeout-ms", Args.requestMillis(time));
    }
}
