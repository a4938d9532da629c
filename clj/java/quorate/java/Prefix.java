package quorate.java;

/**
 * The keys with a common beginning.
 *
 * @param text the beginning; empty for all keys
 */
public record Prefix(String text) {
    /** All keys. */
    public static final Prefix ALL = new Prefix("");

    /**
     * The same as {@link #of}.
     *
     * @param text the beginning
     */
    public Prefix {
        Args.given(text, "text");
    }

    /**
     * The keys that begin with a text.
     *
     * @param text the beginning
     * @return the prefix
     */
    public static Prefix of(String text) {
        return new Prefix(text);
    }
}
