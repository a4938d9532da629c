package quorate.java;

/** Tells a listener of changes, until it or its store is closed. */
public interface Watch extends Registration {
    /** Ends the calls, also those for changes that wait. A call that is under way is not waited for. */
    @Override
    void close();
}
