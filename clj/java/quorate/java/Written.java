package quorate.java;

/**
 * The result of a write.
 *
 * @param succeeded false if its condition did not hold; then nothing was written
 * @param revision the store's revision after the write
 */
public record Written(boolean succeeded, long revision) {
    static Written of(Object result) {
        return new Written(Clj.truth(result, "succeeded?"), Clj.number(result, "revision"));
    }
}
