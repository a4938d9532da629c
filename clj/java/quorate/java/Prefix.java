package quorate.java;

/**
 * A key prefix.
 *
 * @param text the prefix; empty for all keys
 */
public record Prefix(String text) {
    /** All keys. */
    public static final Prefix ALL = new Prefix("");

    /**
     * The same as {@link #of}.
     *
     * @param text the prefix
     */
    public Prefix {
        Args.given(text, "text");
    }

    /**
     * Creates a prefix.
     *
     * @param text the prefix
     * @return the prefix
     */
    public static Prefix of(String text) {
        return new Prefix(text);
    }
}
