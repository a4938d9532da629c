package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentVector;

/**
 * An atomic set of conditions and writes.
 *
 * <pre>{@code
 * store.transact(new Txn()
 *         .ifValue("seats/1", free)
 *         .put("seats/1", ann)
 *         .delete("waiting/ann"));
 * }</pre>
 */
public final class Txn {
    private IPersistentVector guards = Clj.vector();
    private IPersistentVector writes = Clj.vector();
    private Grant grant;

    /** Creates an empty transaction. */
    public Txn() {}

    /** Skips copying the value, for a transaction that is submitted immediately. */
    static Txn putting(String key, byte[] value) {
        return new Txn().write(Clj.key("put"), key, value);
    }

    private Txn guard(Object... guard) {
        guards = guards.cons(Clj.vector(guard));
        return this;
    }

    private Txn write(Object... write) {
        writes = writes.cons(Clj.vector(write));
        return this;
    }

    /**
     * Requires the key to exist.
     *
     * @param key the key
     * @return this object
     */
    public Txn ifExists(String key) {
        Args.given(key, "key");
        return guard(Clj.key("exists"), key);
    }

    /**
     * Requires the key to be absent.
     *
     * @param key the key
     * @return this object
     */
    public Txn ifAbsent(String key) {
        Args.given(key, "key");
        return guard(Clj.key("absent"), key);
    }

    /**
     * Requires the key to have this value. A counter has its digits as its value. For EDN maps and sets, whose order
     * may differ, use {@link #ifRevision} instead.
     *
     * @param key the key
     * @param value the value
     * @return this object
     */
    public Txn ifValue(String key, byte[] value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return guard(Clj.key("value"), key, value.clone());
    }

    /**
     * Requires the key to be unchanged.
     *
     * @param key the key
     * @param revision the revision of the {@link Entry} that was read
     * @return this object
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
     * @return this object
     */
    public Txn put(String key, byte[] value) {
        Args.given(key, "key");
        Args.given(value, "value");
        return write(Clj.key("put"), key, value.clone());
    }

    /**
     * Sets a key with an expiry.
     *
     * @param key the key
     * @param value its new value
     * @param expiry expiry options; conditions belong to the transaction
     * @return this object
     */
    public Txn put(String key, byte[] value, PutOption... expiry) {
        Args.given(key, "key");
        Args.given(value, "value");
        return write(Clj.key("put"), key, value.clone(), expiryMap(expiry));
    }

    /**
     * Adds to a counter, like {@link KvStore#add}.
     *
     * @param key the key
     * @param n may be negative
     * @param expiry expiry options; conditions belong to the transaction
     * @return this object
     */
    public Txn add(String key, long n, PutOption... expiry) {
        Args.given(key, "key");
        return write(Clj.key("add"), key, n, expiryMap(expiry));
    }

    private static IPersistentMap expiryMap(PutOption[] expiry) {
        Args.given(expiry, "expiry");
        Option.refuse(expiry, "call the Txn method of that name", "ifAbsent", "ifExists", "ifRevision", "whileHeld");
        return Option.map(expiry);
    }

    /**
     * Removes a key.
     *
     * @param key the key
     * @return this object
     */
    public Txn delete(String key) {
        Args.given(key, "key");
        return write(Clj.key("delete"), key);
    }

    /**
     * Fences the write: it fails with {@link QuorateException.Reason#LOST} unless the lock is still held.
     *
     * @param held the lock, see {@link KvStore#acquire}
     * @return this object
     */
    public Txn whileHeld(Grant held) {
        Args.given(held, "held");
        if (grant != null && grant.inner() != held.inner()) {
            throw QuorateException.invalid("A transaction can depend on only one lock; call whileHeld once.");
        }
        grant = held;
        return this;
    }

    IPersistentMap asMap(KeySpace keys) {
        return Clj.map("if", guards.length() == 0 ? null : translated(keys, guards), "then", translated(keys, writes));
    }

    private static IPersistentVector translated(KeySpace keys, IPersistentVector operations) {
        if (keys == KeySpace.TEXT) {
            return operations;
        }
        IPersistentVector all = Clj.vector();
        for (int i = 0; i < operations.length(); i++) {
            IPersistentVector operation = (IPersistentVector) operations.nth(i);
            if (operation.nth(2, null) instanceof byte[] value) {
                operation = operation.assocN(2, keys.value(value));
            }
            all = all.cons(operation.assocN(1, keys.key((String) operation.nth(1))));
        }
        return all;
    }

    IPersistentMap options() {
        return grant == null ? null : Clj.map("while", grant.inner());
    }
}
