package quorate.impl.data;

import clojure.lang.AMapEntry;
import clojure.lang.MapEntry;

/** An entry of an {@link EntryMap} whose value is decoded lazily. */
@SuppressWarnings("serial")
public final class LazyEntry extends AMapEntry {
    private final Object key;
    private final transient Cell cell;

    LazyEntry(Object key, Cell cell) {
        this.key = key;
        this.cell = cell;
    }

    /** Whether the value is that of {@code other}, which can be known without decoding it. */
    public boolean isOf(Cell other) {
        return cell == other;
    }

    private Object writeReplace() {
        return MapEntry.create(key, val());
    }

    /** Called by the reader for the output of {@code *print-dup*}. */
    public static Object create(Object printed) {
        return printed;
    }

    @Override
    public Object key() {
        return key;
    }

    @Override
    public Object val() {
        return cell.value();
    }

    @Override
    public Object getKey() {
        return key;
    }

    @Override
    public Object getValue() {
        return cell.value();
    }
}
