package quorate.impl.data;

import clojure.lang.AFn;
import clojure.lang.ITransientSet;

/** The transient form of an {@link EntrySet}. It delegates instead of copying, so reads and changes stay tracked. */
final class TransientEntrySet extends AFn implements ITransientSet {
    private volatile EntrySet current;

    TransientEntrySet(EntrySet initial) {
        current = initial;
    }

    private EntrySet current() {
        if (current == null) {
            throw new IllegalAccessError("Transient used after persistent! call");
        }
        return current;
    }

    @Override
    public TransientEntrySet conj(Object x) {
        current = (EntrySet) current().cons(x);
        return this;
    }

    @Override
    public TransientEntrySet disjoin(Object element) {
        current = (EntrySet) current().disjoin(element);
        return this;
    }

    @Override
    public boolean contains(Object element) {
        return current().contains(element);
    }

    @Override
    public Object get(Object element) {
        return current().get(element);
    }

    @Override
    public Object invoke(Object element) {
        return get(element);
    }

    @Override
    public Object invoke(Object element, Object notFound) {
        return contains(element) ? get(element) : notFound;
    }

    @Override
    public int count() {
        return current().count();
    }

    @Override
    public EntrySet persistent() {
        EntrySet result = current();
        current = null;
        return result;
    }
}
