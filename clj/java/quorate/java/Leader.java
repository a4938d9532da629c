package quorate.java;

import java.util.Optional;

/**
 * The holder of a role or lock. See {@link KvStore#leader}.
 *
 * @param server the name of its server
 * @param token the fencing token
 * @param note the note it supplied; may be null
 */
public record Leader(String server, long token, String note) {
    static Optional<Leader> of(Object leader) {
        return Optional.ofNullable(leader)
                .map(found ->
                        new Leader(Clj.text(found, "server"), Clj.number(found, "token"), Clj.text(found, "note")));
    }
}
