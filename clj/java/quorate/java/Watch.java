package quorate.java;

/** A subscription to changes, which lasts until it or its store is closed. */
public interface Watch extends Registration {
    /** Cancels the watch and drops queued events. Does not wait for a running listener. */
    @Override
    void close();
}
