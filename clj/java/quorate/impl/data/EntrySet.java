package quorate.impl.data;

import clojure.lang.APersistentSet;
import clojure.lang.IEditableCollection;
import clojure.lang.IMapEntry;
import clojure.lang.IObj;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentSet;
import clojure.lang.ITransientCollection;
import clojure.lang.PersistentHashSet;
import clojure.lang.PersistentTreeSet;
import clojure.lang.RT;
import clojure.lang.Sorted;

/** The keys of an {@link EntryMap} as a persistent set, with the same tracking of reads and changes. */
@SuppressWarnings("serial")
public class EntrySet extends APersistentSet implements IObj, IEditableCollection {
    final EntryMap entries;
    private final IPersistentMap meta;

    EntrySet(EntryMap entries, IPersistentMap meta) {
        super(entries);
        this.entries = entries;
        this.meta = meta;
    }

    /** The set of the keys of {@code entries}. */
    public static EntrySet of(EntryMap entries) {
        return entries instanceof SortedEntryMap ? new SortedEntrySet(entries, null) : new EntrySet(entries, null);
    }

    EntrySet with(EntryMap newEntries, IPersistentMap newMeta) {
        return new EntrySet(newEntries, newMeta);
    }

    /** The map of which these are the keys. */
    public EntryMap entries() {
        return entries;
    }

    /** The same set without read tracking. */
    public EntrySet plain() {
        return with(entries.plain(), meta);
    }

    /** Serializes as an ordinary Clojure set with the same elements and metadata, sorted if this one is. */
    protected Object writeReplace() {
        IObj elements = this instanceof Sorted sorted
                ? PersistentTreeSet.create(sorted.comparator(), seq())
                : PersistentHashSet.create(seq());
        return elements.withMeta(meta);
    }

    /** Called by the reader for the output of {@code *print-dup*}. */
    public static Object create(Object printed) {
        return PersistentHashSet.create(RT.seq(printed));
    }

    @Override
    public ITransientCollection asTransient() {
        return new TransientEntrySet(with(entries, null));
    }

    @Override
    public Object get(Object element) {
        IMapEntry found = entries.entryAt(element);
        return found == null ? null : found.key();
    }

    @Override
    public IPersistentCollection cons(Object element) {
        return with((EntryMap) entries.assoc(element, Boolean.TRUE), meta);
    }

    @Override
    public IPersistentSet disjoin(Object element) {
        return with((EntryMap) entries.without(element), meta);
    }

    @Override
    public IPersistentCollection empty() {
        return with((EntryMap) entries.empty(), meta);
    }

    @Override
    public IPersistentMap meta() {
        return meta;
    }

    @Override
    public IObj withMeta(IPersistentMap newMeta) {
        return with(entries, newMeta);
    }
}
