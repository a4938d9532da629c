package quorate.java;

import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentVector;
import java.util.function.Function;

/**
 * A client's secret and its rights, for {@link ServerOptions#clientTokens}. Immutable.
 *
 * <pre>{@code
 * Token shop = Token.of("shop", secret).read("cart/").write("cart/").data("stock").queues("mail");
 * }</pre>
 */
public final class Token {
    private final IPersistentMap fields;
    private final KeySpace keys;

    private Token(IPersistentMap fields, KeySpace keys) {
        this.fields = fields;
        this.keys = keys;
    }

    /**
     * Creates a token without rights.
     *
     * @param name identifies it in error messages; letters, digits and {@code ._-}
     * @param secret a long random string, which clients pass to {@link ClientOptions#token}
     * @return the token
     */
    public static Token of(String name, String secret) {
        Args.given(name, "name");
        Args.given(secret, "secret");
        return new Token(Clj.map("name", name, "token", secret), KeySpace.TEXT);
    }

    /**
     * Grants every right.
     *
     * @return a new token
     */
    public Token admin() {
        return new Token(Clj.with(fields, "admin?", true), keys);
    }

    /**
     * Makes later calls take EDN text, as {@link KvStore#edn} does. Raw prefixes, lock prefixes and groups are
     * unaffected.
     *
     * @return a new token
     */
    public Token edn() {
        return new Token(fields, KeySpace.EDN);
    }

    /**
     * Allows reading and watching keys.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token read(String... prefixes) {
        return grant("read-edn", prefixes, "prefixes", text -> keys.prefix(Prefix.of(text)));
    }

    /**
     * Allows writing keys. Conditions and {@link KvStore#add} also need {@link #read}.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token write(String... prefixes) {
        return grant("write-edn", prefixes, "prefixes", text -> keys.prefix(Prefix.of(text)));
    }

    /**
     * Like {@link #read}, for the keys of {@link KvStore#raw}.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token readRaw(String... prefixes) {
        return grant("read", prefixes, "prefixes", text -> text);
    }

    /**
     * Like {@link #write}, for the keys of {@link KvStore#raw}.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token writeRaw(String... prefixes) {
        return grant("write", prefixes, "prefixes", text -> text);
    }

    /**
     * Like {@link #readRaw}, which over HTTP also reaches queues and logs. This grant never does.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token readRawKeys(String... prefixes) {
        return grant("read-keys", prefixes, "prefixes", text -> text);
    }

    /**
     * Like {@link #writeRaw}, which over HTTP also reaches queues and logs. This grant never does.
     *
     * @param prefixes an empty one matches all keys
     * @return a new token
     */
    public Token writeRawKeys(String... prefixes) {
        return grant("write-keys", prefixes, "prefixes", text -> text);
    }

    /**
     * Allows using shared values, counters, maps and sets.
     *
     * @param names their names
     * @return a new token
     */
    public Token data(String... names) {
        return grant("data", names, "names", keys::key);
    }

    /**
     * Allows using locks and roles.
     *
     * @param names their names
     * @return a new token
     */
    public Token locks(String... names) {
        return grant("locks", names, "names", keys::key);
    }

    /**
     * Allows using the locks and roles whose names are strings with one of these prefixes.
     *
     * @param prefixes {@code order-} covers {@code order-17}
     * @return a new token
     */
    public Token lockPrefixes(String... prefixes) {
        return grant("lock-prefixes", prefixes, "prefixes", text -> text);
    }

    /**
     * Allows using queues.
     *
     * @param names their names
     * @return a new token
     */
    public Token queues(String... names) {
        return grant("queues", names, "names", keys::key);
    }

    /**
     * Allows enqueuing jobs, but not reading them.
     *
     * @param names their names
     * @return a new token
     */
    public Token produceQueues(String... names) {
        return grant("produce-queues", names, "names", keys::key);
    }

    /**
     * Allows reading, taking and finishing jobs.
     *
     * @param names their names
     * @return a new token
     */
    public Token consumeQueues(String... names) {
        return grant("consume-queues", names, "names", keys::key);
    }

    /**
     * Allows everything with queues but taking their jobs.
     *
     * @param names their names
     * @return a new token
     */
    public Token administerQueues(String... names) {
        return grant("administer-queues", names, "names", keys::key);
    }

    /**
     * Allows using logs.
     *
     * @param names their names
     * @return a new token
     */
    public Token logs(String... names) {
        return grant("logs", names, "names", keys::key);
    }

    /**
     * Allows appending to logs, but not reading them.
     *
     * @param names their names
     * @return a new token
     */
    public Token produceLogs(String... names) {
        return grant("produce-logs", names, "names", keys::key);
    }

    /**
     * Allows reading logs, with stored positions.
     *
     * @param names their names
     * @return a new token
     */
    public Token consumeLogs(String... names) {
        return grant("consume-logs", names, "names", keys::key);
    }

    /**
     * Allows everything with logs but appending to them.
     *
     * @param names their names
     * @return a new token
     */
    public Token administerLogs(String... names) {
        return grant("administer-logs", names, "names", keys::key);
    }

    /**
     * Allows seeing the metrics of all queues and logs over HTTP, but none of their contents.
     *
     * @return a new token
     */
    public Token metrics() {
        return new Token(Clj.with(fields, "metrics?", true), keys);
    }

    /**
     * Grants full access to named Raft groups.
     *
     * @param names their names
     * @return a new token
     */
    public Token groups(String... names) {
        return grant("groups", names, "names", text -> text);
    }

    /**
     * Allows querying the state machine of the root group, with {@link StateClient#query}.
     *
     * @return a new token
     */
    public Token query() {
        return new Token(Clj.with(fields, "query?", true), keys);
    }

    /**
     * Allows submitting any command to the state machine of the root group. It does not include {@link #query}.
     *
     * @return a new token
     */
    public Token submit() {
        return new Token(Clj.with(fields, "submit?", true), keys);
    }

    /**
     * Like {@link #query}, for the state machines of named Raft groups.
     *
     * @param names their names
     * @return a new token
     */
    public Token queryGroups(String... names) {
        return grant("query-groups", names, "names", text -> text);
    }

    /**
     * Like {@link #submit}, for the state machines of named Raft groups.
     *
     * @param names their names
     * @return a new token
     */
    public Token submitGroups(String... names) {
        return grant("submit-groups", names, "names", text -> text);
    }

    private Token grant(String right, String[] texts, String argument, Function<String, Object> convert) {
        Args.given(texts, argument);
        IPersistentVector all = (IPersistentVector) fields.valAt(Clj.key(right), Clj.vector());
        for (String text : texts) {
            Args.given(text, argument);
            all = all.cons(convert.apply(text));
        }
        return new Token(Clj.with(fields, right, all), keys);
    }

    IPersistentMap asMap() {
        return fields;
    }

    /** Omits the secret. */
    @Override
    public String toString() {
        return "Token" + fields.without(Clj.key("token"));
    }
}
