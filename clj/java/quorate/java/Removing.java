package quorate.java;

import java.util.Iterator;
import java.util.function.Consumer;
import java.util.function.Function;

/** An iterator over a snapshot whose {@code remove} writes through to the source. */
final class Removing<E, T> implements Iterator<T> {
    private final Iterator<E> all;
    private final Function<E, T> shown;
    private final Consumer<E> remove;
    private E last;

    Removing(Iterator<E> all, Function<E, T> shown, Consumer<E> remove) {
        this.all = all;
        this.shown = shown;
        this.remove = remove;
    }

    @Override
    public boolean hasNext() {
        return all.hasNext();
    }

    @Override
    public T next() {
        last = all.next();
        return shown.apply(last);
    }

    @Override
    public void remove() {
        if (last == null) {
            throw new IllegalStateException("There is nothing to remove: call next() first.");
        }
        remove.accept(last);
        last = null;
    }
}
