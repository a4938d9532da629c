package quorate.java;

import java.util.List;

/**
 * A part of the keys with a common beginning. See {@link KvStore#scan}.
 *
 * @param entries in order, all of the same moment
 * @param next what to pass as {@code after} for the next page; null on the last one
 * @param revision of the store at that moment
 */
public record ScanPage(List<Entry> entries, String next, long revision) {
    static ScanPage of(Object answer) {
        return new ScanPage(
                Clj.<List<Object>>get(answer, "entries").stream().map(entry -> Entry.of(Clj.get(entry, "key"), entry)).toList(),
                Clj.truth(answer, "more?") ? Clj.text(answer, "next") : null,
                Clj.number(answer, "revision"));
    }

    /**
     * Whether keys are left. The number of entries does not tell: large values make a page shorter than its limit.
     *
     * @return false on the last page
     */
    public boolean more() {
        return next != null;
    }
}
