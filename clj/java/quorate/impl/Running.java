package quorate.impl;

import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;

/**
 * The open nodes of this JVM. They are kept in a Java class because it survives a reload or removal of Clojure's
 * namespaces.
 */
public final class Running {
    private static final Map<Object, Object> NODES = new LinkedHashMap<>();

    private Running() {
    }

    /** Adds the node under {@code key}, an object that is unique to it. */
    public static synchronized void add(Object key, Object node) {
        NODES.put(key, node);
    }

    /** Removes the node that was added under {@code key}. */
    public static synchronized void remove(Object key) {
        NODES.remove(key);
    }

    /** The open nodes, in the order of their start. */
    public static synchronized List<Object> nodes() {
        return new ArrayList<>(NODES.values());
    }
}
