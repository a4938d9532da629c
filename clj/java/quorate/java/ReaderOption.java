package quorate.java;

/** An option of {@link SharedLog#reader(String, ReaderOption...)}. */
public final class ReaderOption extends Option {
    private ReaderOption(String method, String name, Object value) {
        super(method, name, value);
    }

    /**
     * Starts a new reader at the end of the log.
     *
     * @return the option
     */
    public static ReaderOption fromNow() {
        return new ReaderOption("fromNow", "from", Clj.key("now"));
    }

    /**
     * Starts a new reader at an offset.
     *
     * @param offset as {@link SharedLog#append} returned it
     * @return the option
     */
    public static ReaderOption from(long offset) {
        return new ReaderOption("from", "from", Args.atLeast(0, offset, "offset"));
    }

    /**
     * Commits only on {@link LogReader#seen}, for processing in batches. Every new loop starts after the last commit.
     *
     * @return the option
     */
    public static ReaderOption manualCommit() {
        return new ReaderOption("manualCommit", "auto-commit?", false);
    }

    /**
     * Decides what happens to the entry at which a {@code for} loop threw or stopped. Readers are strict by default.
     *
     * @param strict true to redeliver that entry unless it was committed or skipped, false to consume it
     * @return the option
     */
    public static ReaderOption strict(boolean strict) {
        return new ReaderOption("strict", "strict?", strict);
    }

    /**
     * Calls a listener when the reader loses ownership or is deleted.
     *
     * @param listener replaces the report to {@link ServerOptions#onError}
     * @return the option
     */
    public static ReaderOption onLost(Runnable listener) {
        Args.given(listener, "listener");
        return new ReaderOption("onLost", "on-lost", Clj.action(reader -> listener, Runnable::run));
    }
}
