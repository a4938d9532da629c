package quorate.impl.data;

import clojure.lang.APersistentMap;
import clojure.lang.IEditableCollection;
import clojure.lang.IFn;
import clojure.lang.IKVReduce;
import clojure.lang.IMapEntry;
import clojure.lang.IObj;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.ISeq;
import clojure.lang.ITransientCollection;
import clojure.lang.Keyword;
import clojure.lang.PersistentHashMap;
import clojure.lang.PersistentVector;
import clojure.lang.RT;
import clojure.lang.Reduced;
import clojure.lang.Sequential;
import clojure.lang.Util;
import java.util.Iterator;
import java.util.List;
import java.util.Map;

/**
 * A persistent map whose values are decoded lazily.
 *
 * <p>While a user function works on it, it records the function's read set and changes. Reading an entry that the
 * function itself changed does not count. Lookups, {@code assoc} and {@code dissoc} depend on one entry; all other
 * operations depend on the whole map. Once its changes are committed, the entries that it has not read are those of the
 * commit.
 */
@SuppressWarnings({"rawtypes", "serial"})
public class EntryMap extends APersistentMap implements IObj, IKVReduce, IEditableCollection {
    /** From keys to cells. */
    private final IPersistentMap cells;
    /** The same after {@link Notes#rebase}, once they are needed. */
    private volatile IPersistentMap rebased;
    /** From changed keys to cells, null for a removed one. */
    private final IPersistentMap changes;
    /** Null if reads are not tracked. */
    private final Notes notes;
    private final IPersistentMap meta;

    EntryMap(IPersistentMap cells, IPersistentMap changes, Notes notes, IPersistentMap meta) {
        this.cells = cells;
        this.changes = changes;
        this.notes = notes;
        this.meta = meta;
    }

    /** Wraps a map from keys to {@link Cell}s. Reads are recorded in {@code notes}, unless that is null. */
    public static EntryMap of(IPersistentMap cells, Notes notes) {
        return cells instanceof clojure.lang.Sorted
                ? new SortedEntryMap(cells, PersistentHashMap.EMPTY, notes, null)
                : new EntryMap(cells, PersistentHashMap.EMPTY, notes, null);
    }

    EntryMap with(IPersistentMap newCells, IPersistentMap newChanges, Notes newNotes, IPersistentMap newMeta) {
        return new EntryMap(newCells, newChanges, newNotes, newMeta);
    }

    /** From keys to cells. */
    final IPersistentMap cells() {
        if (notes == null || !notes.isRebased()) {
            return cells;
        }
        if (rebased == null) {
            IPersistentMap result = notes.base();
            for (Object change : changes) {
                Map.Entry entry = (Map.Entry) change;
                result = entry.getValue() == null
                        ? result.without(entry.getKey())
                        : result.assoc(entry.getKey(), entry.getValue());
            }
            rebased = result;
        }
        return rebased;
    }

    /** The notes for a map that derives from this one, which would otherwise be rebased all over again. */
    private Notes tracking() {
        return notes == null || notes.isRebased() ? null : notes;
    }

    /** The same map without read tracking. */
    public EntryMap plain() {
        return notes == null ? this : with(cells(), PersistentHashMap.EMPTY, null, meta);
    }

    /** Whether this map derives from the one tracked by {@code noted}. */
    public boolean isFrom(Notes noted) {
        return notes == noted;
    }

    /** From the keys that were changed to their cells, null for a removed entry. */
    public IPersistentMap changes() {
        return changes;
    }

    /** The form in which the store returns {@code key}, where that hashes differently: for floats and Java lists. */
    public static Object canonical(Object key) {
        if (key instanceof String || key instanceof Keyword || key instanceof Long) {
            return key;
        }
        if (key instanceof Float number) {
            return number.doubleValue();
        }
        if (key instanceof List || key instanceof Sequential) {
            PersistentVector elements = PersistentVector.EMPTY;
            for (ISeq rest = RT.seq(key); rest != null; rest = rest.next()) {
                elements = elements.cons(canonical(rest.first()));
            }
            return elements;
        }
        return key;
    }

    /** Serializes as an ordinary Clojure map with the same entries and metadata, sorted if this one is. */
    protected Object writeReplace() {
        return ((IObj) cells().empty().cons(this)).withMeta(meta);
    }

    /** Called by the reader for the output of {@code *print-dup*}. */
    public static Object create(Object printed) {
        return readBack(PersistentHashMap.EMPTY, printed);
    }

    static Object readBack(IPersistentCollection empty, Object printed) {
        IPersistentCollection map = empty;
        for (Object entry : (Iterable) printed) {
            map = map.cons(entry);
        }
        return map;
    }

    @Override
    public ITransientCollection asTransient() {
        return new TransientEntryMap(with(cells(), changes, tracking(), null));
    }

    /** Whether the function has read the whole map, which has this very entry. */
    boolean isKnown(Object key, Object value) {
        Cell cell = notes != null && notes.isWhole() ? cellOf(key) : null;
        return cell != null && cell.holds(value);
    }

    private void noteWhole() {
        if (notes != null) {
            notes.whole();
        }
    }

    private Cell cellOf(Object given) {
        Object key = canonical(given);
        if (notes != null && notes.isRebased()) {
            // A batch of updates has many changes and as many results, so a lookup must not rebase them all.
            return (Cell) (changes.containsKey(key) ? changes : notes.base()).valAt(key);
        }
        Cell cell = (Cell) cells.valAt(key);
        if (notes != null && !changes.containsKey(key)) {
            notes.entry(key, cell);
        }
        return cell;
    }

    @Override
    public Object valAt(Object key) {
        return valAt(key, null);
    }

    @Override
    public Object valAt(Object key, Object notFound) {
        Cell cell = cellOf(key);
        return cell == null ? notFound : cell.value();
    }

    @Override
    public boolean containsKey(Object key) {
        return cellOf(key) != null;
    }

    @Override
    public IMapEntry entryAt(Object key) {
        if (cellOf(key) == null) {
            return null;
        }
        IMapEntry found = cells().entryAt(canonical(key));
        return new LazyEntry(found.key(), (Cell) found.val());
    }

    @Override
    public IPersistentMap assoc(Object given, Object value) {
        Object key = canonical(given);
        IMapEntry earlier = changes.entryAt(key);
        boolean fresh = earlier != null && (earlier.val() == null || ((NewCell) earlier.val()).isFresh());
        Cell cell = new NewCell(value, fresh);
        Notes noted = tracking();
        return with(cells().assoc(key, cell), noted == null ? changes : changes.assoc(key, cell), noted, meta);
    }

    @Override
    public IPersistentMap assocEx(Object key, Object value) {
        if (containsKey(key)) {
            throw Util.runtimeException("Key already present");
        }
        return assoc(key, value);
    }

    @Override
    public IPersistentMap without(Object given) {
        Object key = canonical(given);
        Notes noted = tracking();
        return with(cells().without(key), noted == null ? changes : changes.assoc(key, null), noted, meta);
    }

    @Override
    public int count() {
        noteWhole();
        return cells().count();
    }

    @Override
    public IPersistentCollection empty() {
        return with((IPersistentMap) cells().empty(), PersistentHashMap.EMPTY, null, meta);
    }

    @Override
    public Iterator iterator() {
        noteWhole();
        return entries(((Iterable<?>) cells()).iterator());
    }

    @Override
    public ISeq seq() {
        return RT.chunkIteratorSeq(iterator());
    }

    @Override
    public Object kvreduce(IFn f, Object init) {
        // update-vals sets every entry, but must write only those that change. Nothing else tells it from assoc!.
        if (init instanceof TransientEntryMap edited && f.getClass().getName().startsWith("clojure.core$update_vals")) {
            edited.skipUnchanged();
        }
        Object result = init;
        for (Iterator entries = iterator(); entries.hasNext();) {
            Map.Entry entry = (Map.Entry) entries.next();
            result = f.invoke(result, entry.getKey(), entry.getValue());
            if (result instanceof Reduced) {
                return ((Reduced) result).deref();
            }
        }
        return result;
    }

    @Override
    public IPersistentMap meta() {
        return meta;
    }

    @Override
    public IObj withMeta(IPersistentMap newMeta) {
        return with(cells(), changes, tracking(), newMeta);
    }

    /** The entries of this map, from those of {@code cells}. */
    static Iterator<Object> entries(Iterator<?> found) {
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                return found.hasNext();
            }

            @Override
            public Object next() {
                Map.Entry entry = (Map.Entry) found.next();
                return new LazyEntry(entry.getKey(), (Cell) entry.getValue());
            }
        };
    }
}
