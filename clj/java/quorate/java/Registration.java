package quorate.java;

/** A handle to a background activity: a listener, a worker pool or an election campaign. */
public interface Registration extends AutoCloseable {
    /** Stops the activity. */
    @Override
    void close();
}
