package quorate.impl;

import clojure.lang.Compiler;
import clojure.lang.Namespace;
import clojure.lang.RT;
import clojure.lang.Symbol;
import clojure.lang.Var;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;

/**
 * Loads namespaces safely from any thread. {@code requiring-resolve} is not enough: it searches the thread's context
 * class loader, which may not see Quorate, and returns unbound vars while another thread is loading their namespace.
 */
public final class Vars {
    /** Fully loaded namespaces. They need no lock, which a thread waiting for one of our callbacks may be holding. */
    private static final Set<String> LOADED = ConcurrentHashMap.newKeySet();
    /** Held for every load here, and taken after Clojure's require lock. Its holder never runs a program's code. */
    private static final Object OWN_LOCK = new Object();

    private Vars() {}

    /** Returns a var, after starting Clojure and loading the namespace if necessary. */
    public static Var resolve(String namespace, String name) {
        return resolve(namespace, name, true);
    }

    /**
     * Like {@link #resolve}, but without Clojure's require lock: the namespace of a program may hold that while it
     * loads, and wait for this thread.
     */
    public static Var resolveDeferred(String namespace, String name) {
        return resolve(namespace, name, false);
    }

    private static Var resolve(String namespace, String name, boolean withRequireLock) {
        // Reloading tools remove namespaces.
        if (!LOADED.contains(namespace) || Namespace.find(Symbol.intern(namespace)) == null) {
            require(namespace, withRequireLock && !Thread.holdsLock(OWN_LOCK));
            LOADED.add(namespace);
        }
        Var found = Var.find(Symbol.intern(namespace, name));
        if (found == null) {
            throw new IllegalStateException(
                    namespace + "/" + name + " is not defined. Check that all Quorate jars have the same version.");
        }
        return found;
    }

    private static void require(String namespace, boolean withRequireLock) {
        Thread thread = Thread.currentThread();
        ClassLoader previous = thread.getContextClassLoader();
        ClassLoader own = Vars.class.getClassLoader();
        // Before the first use of RT, whose initializer loads clojure.core through the context class loader.
        thread.setContextClassLoader(own);
        // Loading a namespace can clear the flag.
        boolean interrupted = Thread.interrupted();
        try {
            Object lock = RT.REQUIRE_LOCK;
            if (namespace.equals("clojure.core")) {
                // Initializing RT has loaded it.
                return;
            }
            synchronized (withRequireLock ? lock : OWN_LOCK) {
                load(namespace, own);
            }
        } finally {
            thread.setContextClassLoader(previous);
            if (interrupted) {
                thread.interrupt();
            }
        }
    }

    private static void load(String namespace, ClassLoader loader) {
        synchronized (OWN_LOCK) {
            Var.pushThreadBindings(RT.map(Compiler.LOADER, loader));
            try {
                RT.var("clojure.core", "require").invoke(Symbol.intern(namespace));
            } finally {
                Var.popThreadBindings();
            }
        }
    }
}
