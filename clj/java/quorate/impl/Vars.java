package quorate.impl;

import clojure.lang.Compiler;
import clojure.lang.Namespace;
import clojure.lang.RT;
import clojure.lang.Symbol;
import clojure.lang.Var;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;

/**
 * Loads namespaces safely from any thread. {@code requiring-resolve} is not enough: it searches the thread's context
 * class loader, which may not see Quorate, and returns unbound vars while another thread is loading their namespace.
 */
public final class Vars {
    /** Fully loaded namespaces. They need no lock, which a thread waiting for one of our callbacks may be holding. */
    private static final Set<String> LOADED = ConcurrentHashMap.newKeySet();
    /** Held for every load here, and taken after Clojure's require lock. Its holder never runs a program's code. */
    private static final Object OWN_LOCK = new Object();
    /** Enough to compile a feature's namespaces from source on a busy machine. */
    private static final long OTHER_LOAD_TIMEOUT_NS = TimeUnit.SECONDS.toNanos(60);
    private static final long OTHER_LOAD_POLL_NS = TimeUnit.MILLISECONDS.toNanos(5);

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

    /**
     * Like {@link #resolve}, but without Clojure's require lock: the namespace of a program may hold that while it
     * loads, and wait for this thread.
     */
    public static Var resolveDeferred(String namespace, String name) {
        require(namespace, false);
        // require returns at once if another thread has begun to load the namespace.
        long began = System.nanoTime();
        boolean interrupted = false;
        try {
            while (System.nanoTime() - began < OTHER_LOAD_TIMEOUT_NS) {
                Var found = Var.find(Symbol.intern(namespace, name));
                if (found != null && found.isBound()) {
                    return found;
                }
                // An interrupted thread would not park.
                interrupted |= Thread.interrupted();
                LockSupport.parkNanos(OTHER_LOAD_POLL_NS);
            }
        } finally {
            if (interrupted) {
                Thread.currentThread().interrupt();
            }
        }
        throw new IllegalStateException(namespace + "/" + name + " is not defined. Check that all Quorate jars have "
                + "the same version, and that no other thread failed to load this namespace.");
    }

    private static void require(String namespace) {
        require(namespace, !Thread.holdsLock(OWN_LOCK));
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
