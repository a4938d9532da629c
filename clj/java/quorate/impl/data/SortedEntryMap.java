package quorate.impl.data;

import clojure.lang.IPersistentMap;
import clojure.lang.ISeq;
import clojure.lang.PersistentTreeMap;
import clojure.lang.RT;
import clojure.lang.Reversible;
import clojure.lang.SeqIterator;
import clojure.lang.Sorted;
import java.util.Comparator;
import java.util.Map;

/** An {@link EntryMap} in the order of its keys. */
@SuppressWarnings({"rawtypes", "serial"})
public final class SortedEntryMap extends EntryMap implements Sorted, Reversible {
    SortedEntryMap(IPersistentMap cells, IPersistentMap changes, Notes notes, IPersistentMap meta) {
        super(cells, changes, notes, meta);
    }

    /** Called by the reader for the output of {@code *print-dup*}. */
    public static Object create(Object printed) {
        return readBack(PersistentTreeMap.EMPTY, printed);
    }

    @Override
    EntryMap with(IPersistentMap newCells, IPersistentMap newChanges, Notes newNotes, IPersistentMap newMeta) {
        return new SortedEntryMap(newCells, newChanges, newNotes, newMeta);
    }

    private Sorted sorted() {
        // Marks the whole map as read.
        count();
        return (Sorted) cells();
    }

    private static ISeq entriesOf(ISeq found) {
        return found == null ? null : RT.chunkIteratorSeq(entries(new SeqIterator(found)));
    }

    @Override
    public Comparator comparator() {
        return ((Sorted) cells()).comparator();
    }

    @Override
    public Object entryKey(Object entry) {
        return ((Map.Entry) entry).getKey();
    }

    @Override
    public ISeq seq(boolean ascending) {
        return entriesOf(sorted().seq(ascending));
    }

    @Override
    public ISeq seqFrom(Object key, boolean ascending) {
        return entriesOf(sorted().seqFrom(key, ascending));
    }

    @Override
    public ISeq rseq() {
        return seq(false);
    }
}
