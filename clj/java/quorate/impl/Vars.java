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

    private Vars() {}

    /** Returns a var, after starting Clojure and loading the namespace if necessary. */
    public static Var resolve(String namespace, String name) {
        // Reloading tools remove namespaces.
        if (!LOADED.contains(namespace) || Namespace.find(Symbol.intern(namespace)) == null) {
            require(namespace);
            LOADED.add(namespace);
        }
        Var found = Var.find(Symbol.intern(namespace, name));
        if (found == null) {
            throw new IllegalStateException(
                    namespace + "/" + name + " is not defined. Check that all Quorate jars have the same version.");
        }
        return found;
    }

    private static void require(String namespace) {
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
            synchronized (lock) {
                Var.pushThreadBindings(RT.map(Compiler.LOADER, own));
                try {
                    RT.var("clojure.core", "require").invoke(Symbol.intern(namespace));
                } finally {
                    Var.popThreadBindings();
                }
            }
        } finally {
            thread.setContextClassLoader(previous);
            if (interrupted) {
                thread.interrupt();
            }
        }
    }
}
