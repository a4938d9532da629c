package quorate.impl;

import clojure.lang.ISeq;
import clojure.lang.RT;
import java.util.Iterator;
import java.util.NoSuchElementException;

/**
 * Walks the sequences in a state, and marks their failures. A lazy sequence that throws has already cleared its locals,
 * so the next traversal succeeds with fewer elements.
 */
public final class Sequences {
    /** Realizing a sequence threw the cause. */
    public static final class Broken extends IllegalStateException {
        private static final long serialVersionUID = 1L;

        private Broken(Throwable cause) {
            super(Failures.explained(cause).getMessage(), cause);
        }
    }

    private Sequences() {}

    static ISeq seq(Object items) {
        try {
            return RT.seq(items);
        } catch (Throwable failure) {
            throw new Broken(failure);
        }
    }

    static ISeq next(ISeq items) {
        try {
            return items.next();
        } catch (Throwable failure) {
            throw new Broken(failure);
        }
    }

    /** An iterator over the sequence of {@code items}. Throws {@link Broken}, and so does the iterator. */
    public static Iterator<Object> iterator(Object items) {
        return new Iterator<>() {
            private ISeq rest = seq(items);

            @Override
            public boolean hasNext() {
                return rest != null;
            }

            @Override
            public Object next() {
                if (rest == null) {
                    throw new NoSuchElementException();
                }
                Object item = rest.first();
                rest = Sequences.next(rest);
                return item;
            }
        };
    }
}
