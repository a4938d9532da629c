package quorate.impl.data;

import clojure.lang.AFn;
import clojure.lang.IMapEntry;
import clojure.lang.ITransientAssociative2;
import clojure.lang.ITransientMap;

/** The transient form of an {@link EntryMap}. It delegates instead of copying, so reads and changes stay tracked. */
final class TransientEntryMap extends AFn implements ITransientMap, ITransientAssociative2 {
    private volatile EntryMap current;
    private boolean skipsUnchanged;

    TransientEntryMap(EntryMap initial) {
        current = initial;
    }

    /** From now on, setting an entry to the value that it is known to have neither writes it nor renews its TTL. */
    void skipUnchanged() {
        skipsUnchanged = true;
    }

    private EntryMap current() {
        if (current == null) {
            throw new IllegalAccessError("Transient used after persistent! call");
        }
        return current;
    }

    @Override
    public TransientEntryMap conj(Object x) {
        current = (EntryMap) current().cons(x);
        return this;
    }

    @Override
    public TransientEntryMap assoc(Object key, Object value) {
        if (!(skipsUnchanged && current().isKnown(key, value))) {
            current = (EntryMap) current().assoc(key, value);
        }
        return this;
    }

    @Override
    public TransientEntryMap without(Object key) {
        current = (EntryMap) current().without(key);
        return this;
    }

    @Override
    public Object valAt(Object key) {
        return current().valAt(key);
    }

    @Override
    public Object valAt(Object key, Object notFound) {
        return current().valAt(key, notFound);
    }

    @Override
    public Object invoke(Object key) {
        return valAt(key);
    }

    @Override
    public Object invoke(Object key, Object notFound) {
        return valAt(key, notFound);
    }

    @Override
    public boolean containsKey(Object key) {
        return current().containsKey(key);
    }

    @Override
    public IMapEntry entryAt(Object key) {
        return current().entryAt(key);
    }

    @Override
    public int count() {
        return current().count();
    }

    @Override
    public EntryMap persistent() {
        EntryMap result = current();
        current = null;
        return result;
    }
}
