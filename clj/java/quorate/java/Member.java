package quorate.java;

import clojure.lang.IFn;
import java.util.LinkedHashMap;
import java.util.Map;

/**
 * A live process. See {@link KvStore#members}.
 *
 * @param server the name of its server
 * @param note the note it supplied; may be null
 * @param since the revision at which it registered
 */
public record Member(String server, String note, long since) {
    private static final IFn MEMBERS = Clj.function("quorate.data", "members");

    static View<Map<String, Member>> all(Object store, String note) {
        return new View<>(Clj.call(() -> MEMBERS.invoke(store, note)), members -> {
            Map<String, Member> found = new LinkedHashMap<>();
            ((Map<?, ?>) members)
                    .forEach((name, member) -> found.put(
                            name.toString(),
                            new Member(name.toString(), Clj.text(member, "note"), Clj.number(member, "since"))));
            return found;
        });
    }
}
