package quorate.impl.data;

import clojure.lang.APersistentMap;
import clojure.lang.IPersistentMap;
import clojure.lang.ISeq;
import clojure.lang.PersistentTreeSet;
import clojure.lang.RT;
import clojure.lang.Reversible;
import clojure.lang.Sorted;
import java.util.Comparator;

/** An {@link EntrySet} in the order of its elements. */
@SuppressWarnings({"rawtypes", "serial"})
public final class SortedEntrySet extends EntrySet implements Sorted, Reversible {
    SortedEntrySet(EntryMap entries, IPersistentMap meta) {
        super(entries, meta);
    }

    /** Called by the reader for the output of {@code *print-dup*}. */
    public static Object create(Object printed) {
        return PersistentTreeSet.create(RT.seq(printed));
    }

    @Override
    EntrySet with(EntryMap newEntries, IPersistentMap newMeta) {
        return new SortedEntrySet(newEntries, newMeta);
    }

    private SortedEntryMap sorted() {
        return (SortedEntryMap) entries;
    }

    @Override
    public Comparator comparator() {
        return sorted().comparator();
    }

    @Override
    public Object entryKey(Object entry) {
        return entry;
    }

    @Override
    public ISeq seq(boolean ascending) {
        return APersistentMap.KeySeq.create(sorted().seq(ascending));
    }

    @Override
    public ISeq seqFrom(Object element, boolean ascending) {
        return APersistentMap.KeySeq.create(sorted().seqFrom(element, ascending));
    }

    @Override
    public ISeq rseq() {
        return seq(false);
    }
}
