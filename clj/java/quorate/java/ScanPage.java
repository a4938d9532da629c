package quorate.java;

import java.util.List;

/**
 * One page of a {@link KvStore#scan}.
 *
 * @param entries a consistent snapshot, in key order
 * @param next what to pass as {@code after} for the next page; null on the last one
 * @param revision the revision of the snapshot
 */
public record ScanPage(List<Entry> entries, String next, long revision) {
    static ScanPage of(KeySpace keys, Object answer) {
        return new ScanPage(
                Clj.<List<Object>>get(answer, "entries").stream()
                        .map(entry -> Entry.of(keys, keys.text(Clj.get(entry, "key")), entry))
                        .toList(),
                Clj.truth(answer, "more?") ? keys.text(Clj.get(answer, "next")) : null,
                Clj.number(answer, "revision"));
    }

    /**
     * Tests whether another page follows. A short page need not be the last, because large values shorten pages.
     *
     * @return false on the last page
     */
    public boolean more() {
        return next != null;
    }
}
