package quorate.impl.data;

import clojure.lang.AMapEntry;

/** An entry of an {@link EntryMap} whose value is decoded lazily. */
@SuppressWarnings("serial")
final class LazyEntry extends AMapEntry {
    private final Object key;
    private final transient Cell cell;

    LazyEntry(Object key, Cell cell) {
        this.key = key;
        this.cell = cell;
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
