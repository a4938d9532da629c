package quorate.impl;

import clojure.lang.ASeq;
import clojure.lang.IDrop;
import clojure.lang.IPersistentMap;
import clojure.lang.ISeq;
import clojure.lang.LazySeq;
import clojure.lang.Sequential;

/**
 * A cell of a seq whose elements must not be realized early, because that blocks or consumes them.
 *
 * <p>On a plain cons, Clojure 1.12's {@code nthrest} also realizes the element after those that it skips. So
 * {@code partition} would hold one more than it has returned, and a commit after a batch would cover that one.
 */
@SuppressWarnings("serial")
public final class Unchunked extends ASeq implements IDrop {
    private final Object first;
    private final LazySeq more;

    /** Creates the cell with {@code first}, which {@code more} follows. */
    public Unchunked(IPersistentMap meta, Object first, LazySeq more) {
        super(meta);
        this.first = first;
        this.more = more;
    }

    @Override
    public Object first() {
        return first;
    }

    @Override
    public ISeq next() {
        return more.seq();
    }

    @Override
    public ISeq more() {
        return more;
    }

    @Override
    public Sequential drop(int count) {
        ISeq last = this;
        for (int skipped = 1; skipped < count && last != null; skipped++) {
            last = last.next();
        }
        return last == null ? null : (Sequential) last.more();
    }

    @Override
    public Unchunked withMeta(IPersistentMap meta) {
        return new Unchunked(meta, first, more);
    }
}
