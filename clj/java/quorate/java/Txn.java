package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentVector;
import clojure.lang.PersistentVector;
import clojure.lang.RT;

/**
 * Several writes that happen together, or not at all.
 *
 * <pre>{@code
 * store.transact(new Txn()
 *         .ifValue("seats/1", free)
 *         .put("seats/1", ann)
 *         .delete("waiting/ann"));
 * }</pre>
 */
public final class Txn {
    private IPersistentVector guards = PersistentVector.EMPTY;
    private IPersistentVector writes = PersistentVector.EMPTY;
    private Grant grant;

    /** A transaction without conditions and writes. */
    public Txn() {}

    /** For one that is sent at once, and so needs no copy of the value. */
    static Txn putting(String key, byte[] value) {
        return new Txn().write(Clj.key("put"), key, value);
    }

    private Txn guard(Object... guard) {
        guards = guards.cons(RT.vector(guard));
        return this;
    }

    private Txn write(Object... write) {
        writes = writes.cons(RT.vector(write));
        return this;
    }

    /**
     * Only if the key exists.
     *
     * @param key the key
     * @return this
     */
    public Txn ifExists(String key) {
        Args.given(key, "key");
        return guard(Clj.key("exists"), key);
    }

    /**
     * Only if the key does not exist.
     *
     * @param key the key
     * @return this
     */
    public Txn ifAbsent(String key) {
        Args.given(key, "key");
        return guard(Clj.key("absent"), key);
    }

    /**
     * Only if the key has this value. Never holds for a counter; use {@link #ifRevision} there.
     *
     * @param key the key
     * @param value the value
     * @return this
     */
    public Txn ifValue(String key, byte[] value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return guard(Clj.key("value"), key, value.clone());
    }

    /**
     * Only if nobody has written the key since.
     *
     * @param key the key
     * @param revision that of the {@link Entry} that was read
     * @return this
     */
    public Txn ifRevision(String key, long revision) {
        Args.given(key, "key");
        return guard(Clj.key("mod-revision"), key, Args.revision(revision));
    }

    /**
     * Sets a key.
     *
     * @param key the key
     * @param value its new value
     * @return this
     */
    public Txn put(String key, byte[] value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return write(Clj.key("put"), key, value.clone());
    }

    /**
     * Removes a key.
     *
     * @param key the key
     * @return this
     */
    public Txn delete(String key) {
        Args.given(key, "key");
        return write(Clj.key("delete"), key);
    }

    /**
     * Only while this program holds a lock; otherwise it fails with {@link QuorateException.Reason#LOST}.
     *
     * @param held the lock, see {@link KvStore#acquire}
     * @return this
     */
    public Txn whileHeld(Grant held) {
        Args.given(held, "held");
        if (grant != null && grant.inner() != held.inner()) {
            throw QuorateException.invalid("A transaction can depend on only one lock; call whileHeld once.");
        }
        grant = held;
        return this;
    }

    IPersistentMap asMap() {
        return Clj.map("if", guards.length() == 0 ? null : guards, "then", writes);
    }

    IPersistentMap options() {
        return grant == null ? null : Clj.map("while", grant.inner());
    }
}
