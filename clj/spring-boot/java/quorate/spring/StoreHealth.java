package quorate.spring;

import java.util.LinkedHashMap;
import java.util.Map;
import quorate.java.KvStore;
import quorate.java.Status;

/**
 * Up if the instance has not failed, is in service, and is in contact with a quorum. It uses only what is known, so
 * never blocks.
 */
record StoreHealth(boolean up, Map<String, Object> details) {
    static StoreHealth of(KvStore store, String failure) {
        Status status = store.status();
        if (status == null) {
            return new StoreHealth(false, Map.of("problem", "The store is a mock."));
        }
        boolean up = status.leader() != null
                && failure == null
                && store.cluster().outOfService().isEmpty();
        Map<String, Object> details = new LinkedHashMap<>();
        details.put("name", status.name());
        details.put("role", status.role().name());
        if (up) {
            details.put("leader", status.leader());
        }
        if (failure != null) {
            details.put("problem", failure);
        } else if (status.problem() != null) {
            details.put("problem", status.problem());
        } else if (!up) {
            boolean closed = status.role() == Status.Role.CLOSED;
            details.put("problem", closed ? "The store is closed." : "No leader is known.");
        }
        return new StoreHealth(up, details);
    }
}
