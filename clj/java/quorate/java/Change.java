package quorate.java;

import clojure.lang.Keyword;
import java.util.Arrays;
import java.util.Objects;

/**
 * A watch event.
 *
 * @param kind what happened
 * @param key the key; null for {@link Kind#MISSED}
 * @param value the new value, as in an {@link Entry}; null unless {@code kind} is {@link Kind#PUT}
 * @param revision the revision of the change; for {@link Kind#MISSED}, the revision at which events resume, or 0 if the
 *     watch spans partitions
 */
public record Change(Kind kind, String key, byte[] value, long revision) {
    /** Kinds of changes. */
    public enum Kind {
        /** The key has a new value. */
        PUT,
        /** The key has a new value that is not bytes. Watch it through {@link KvStore#edn}. */
        UNREADABLE,
        /** The key was deleted or has expired. */
        DELETE,
        /** Events were dropped because the listener or this server fell behind. Read the keys again. */
        MISSED
    }

    private static Change written(KeySpace keys, String key, Object value, long revision) {
        return keys.readable(value)
                ? new Change(Kind.PUT, key, keys.bytes(key, value), revision)
                : new Change(Kind.UNREADABLE, key, null, revision);
    }

    /** Converts an event of {@code quorate.kv/watch!}; null if it is not a change. */
    static Change of(KeySpace keys, Object event) {
        Keyword type = Clj.get(event, "type");
        return switch (type.getName()) {
            case "put" ->
                written(keys, keys.text(Clj.get(event, "key")), Clj.get(event, "value"), Clj.number(event, "revision"));
            case "delete" ->
                new Change(Kind.DELETE, keys.text(Clj.get(event, "key")), null, Clj.number(event, "revision"));
            case "compacted" -> new Change(Kind.MISSED, null, null, Clj.number(event, "oldest"));
            default -> null;
        };
    }

    /** Compares values by their bytes. */
    @Override
    public boolean equals(Object other) {
        return other instanceof Change that
                && kind == that.kind
                && Objects.equals(key, that.key)
                && Arrays.equals(value, that.value)
                && revision == that.revision;
    }

    @Override
    public int hashCode() {
        return Objects.hash(kind, key, Arrays.hashCode(value), revision);
    }

    /** Shows only the length of the value. */
    @Override
    public String toString() {
        return "Change[kind=" + kind + ", key=" + key + ", value=" + Bytes.shown(value) + ", revision=" + revision
                + "]";
    }
}
