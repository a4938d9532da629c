package quorate.impl;

import clojure.lang.IHashEq;
import clojure.lang.IObj;
import clojure.lang.IPersistentCollection;
import clojure.lang.IPersistentMap;
import clojure.lang.IMapEntry;
import clojure.lang.IRecord;
import clojure.lang.ISeq;
import clojure.lang.RT;
import clojure.lang.Symbol;
import clojure.lang.Util;
import java.util.Iterator;

/**
 * A record whose class is missing in this JVM, for state machines. It can be kept, compared, printed and written back
 * unchanged. Reading its fields throws {@link ClassMissing}, because a state machine would compute a different result
 * than on nodes with the class.
 */
@SuppressWarnings("rawtypes")
public final class UnknownRecord implements IRecord, IPersistentMap, IObj, IHashEq {
    /** Thrown when the class of a record is needed. An Error, so that state machines rarely catch it by accident. */
    public static final class ClassMissing extends NoClassDefFoundError {
        private static final long serialVersionUID = 1L;

        private ClassMissing(Symbol tag) {
            super("this node does not have the class " + tag
                    + " of a record that its state machine uses; load the class before you"
                    + " start the node, or start it with :readers {" + tag + " function}");
        }
    }

    private final Symbol tag;
    private final IPersistentMap fields;
    private final IPersistentMap meta;

    /** A record of the class named by {@code tag}, with these fields. */
    public UnknownRecord(Symbol tag, IPersistentMap fields) {
        this(tag, fields, null);
    }

    private UnknownRecord(Symbol tag, IPersistentMap fields, IPersistentMap meta) {
        this.tag = tag;
        this.fields = fields;
        this.meta = meta;
    }

    /** The name of its class. */
    public Symbol tag() {
        return tag;
    }

    /** Its fields, for writing them. */
    public IPersistentMap fields() {
        return fields;
    }

    @Override
    public boolean equiv(Object other) {
        return other instanceof UnknownRecord
                && tag.equals(((UnknownRecord) other).tag)
                && Util.equiv(fields, ((UnknownRecord) other).fields);
    }

    @Override
    public boolean equals(Object other) {
        return other instanceof UnknownRecord
                && tag.equals(((UnknownRecord) other).tag)
                && fields.equals(((UnknownRecord) other).fields);
    }

    @Override
    public int hasheq() {
        return tag.hasheq() ^ Util.hasheq(fields);
    }

    @Override
    public int hashCode() {
        return tag.hashCode() ^ fields.hashCode();
    }

    @Override
    public String toString() {
        return RT.printString(this);
    }

    @Override
    public IPersistentMap meta() {
        return meta;
    }

    @Override
    public IObj withMeta(IPersistentMap newMeta) {
        return new UnknownRecord(tag, fields, newMeta);
    }

    // -------------------------------------------------------------------------------------- looking into it

    @Override
    public Object valAt(Object key) {
        throw new ClassMissing(tag);
    }

    @Override
    public Object valAt(Object key, Object notFound) {
        throw new ClassMissing(tag);
    }

    @Override
    public boolean containsKey(Object key) {
        throw new ClassMissing(tag);
    }

    @Override
    public IMapEntry entryAt(Object key) {
        throw new ClassMissing(tag);
    }

    @Override
    public IPersistentMap assoc(Object key, Object value) {
        throw new ClassMissing(tag);
    }

    @Override
    public IPersistentMap assocEx(Object key, Object value) {
        throw new ClassMissing(tag);
    }

    @Override
    public IPersistentMap without(Object key) {
        throw new ClassMissing(tag);
    }

    @Override
    public int count() {
        throw new ClassMissing(tag);
    }

    @Override
    public IPersistentCollection cons(Object entry) {
        throw new ClassMissing(tag);
    }

    @Override
    public IPersistentCollection empty() {
        throw new ClassMissing(tag);
    }

    @Override
    public ISeq seq() {
        throw new ClassMissing(tag);
    }

    @Override
    public Iterator iterator() {
        throw new ClassMissing(tag);
    }
}
