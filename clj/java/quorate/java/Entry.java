package quorate.java;

import java.util.Arrays;
import java.util.Objects;

/**
 * A key and its value.
 *
 * @param key the key
 * @param value the value; decimal digits for a {@link SharedCounter}, and null only for a {@link SharedValue} set to
 *     null
 * @param revision the revision of the last write to the key
 * @param created the revision at which the key was created
 */
public record Entry(String key, byte[] value, long revision, long created) {
    static Entry of(KeySpace keys, String key, Object entry) {
        return new Entry(
                key,
                keys.bytes(key, Clj.get(entry, "value")),
                Clj.number(entry, "mod-revision"),
                Clj.number(entry, "create-revision"));
    }

    /** Compares values by their bytes. */
    @Override
    public boolean equals(Object other) {
        return other instanceof Entry that
                && Objects.equals(key, that.key)
                && Arrays.equals(value, that.value)
                && revision == that.revision
                && created == that.created;
    }

    @Override
    public int hashCode() {
        return Objects.hash(key, Arrays.hashCode(value), revision, created);
    }

    /** Shows only the length of the value. */
    @Override
    public String toString() {
        return "Entry[key=" + key + ", value=" + Bytes.shown(value) + ", revision=" + revision + ", created=" + created
                + "]";
    }
}
