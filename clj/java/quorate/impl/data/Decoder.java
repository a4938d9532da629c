package quorate.impl.data;

import clojure.lang.AFn;
import clojure.lang.IFn;
import clojure.lang.RT;
import java.util.HashSet;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import quorate.impl.UsedClasses;
import quorate.impl.UsedClasses.Use;

/**
 * Decodes the entries of one cached structure. A value with a record depends on the record's class, which a program may
 * load later or define again. Such a value keeps its bytes, and is decoded again once that has been noticed.
 */
@SuppressWarnings("serial")
public final class Decoder extends AFn {
    /** The stored data chooses the names, so their number needs a bound. */
    private static final int USES_MAX = 256;

    /** Looking for a missing class takes about ten times as long as a read, so it is followed by a pause. */
    private static final long PAUSE_NANOS = 200_000;

    /** Finds nothing, and fails much faster than a search of the class path. */
    private static final ClassLoader NO_CLASSES = new ClassLoader(null) {
        private final ClassNotFoundException missing = new ClassNotFoundException();

        @Override
        protected Class<?> loadClass(String name, boolean resolve) throws ClassNotFoundException {
            throw missing;
        }
    };

    private final IFn decode;
    private final IFn classNamed;
    private final Set<Use> uses = ConcurrentHashMap.newKeySet();
    private final AtomicInteger generation = new AtomicInteger();
    private volatile boolean hasMissing;
    private volatile long nextCheck = System.nanoTime();

    /** {@code decode} takes an entry's name and bytes; {@code classNamed} returns a name's current class, or null. */
    public Decoder(IFn decode, IFn classNamed) {
        this.decode = decode;
        this.classNamed = classNamed;
    }

    /** The value in {@code bytes}, or a {@link Provisional} if it depends on classes. */
    @Override
    public Object invoke(Object name, Object bytes) {
        Decoded decoded = decodeNow(name, bytes);
        return decoded.usesClasses ? new Provisional(name, bytes, decoded) : decoded.value;
    }

    /** Outdates the values if one of their classes has been loaded or replaced. */
    public void checkClasses() {
        for (Use use : uses) {
            Object current = classNamed.invoke(use.name());
            if (current != null && current != use.found()) {
                outdate(use);
            }
        }
    }

    /** The part of {@link #checkClasses} that is cheap enough for every read: has Clojure defined a missing class? */
    public void checkMissingClasses() {
        if (!hasMissing) {
            return;
        }
        long now = System.nanoTime();
        if (now - nextCheck < 0) {
            return;
        }
        nextCheck = now + PAUSE_NANOS * uses.size();
        for (Use use : uses) {
            if (use.found() == null && isDefined(use.name())) {
                outdate(use);
            }
        }
    }

    private static boolean isDefined(String name) {
        try {
            return RT.classForName(name, false, NO_CLASSES) != null;
        } catch (Exception missing) {
            // RT throws the checked ClassNotFoundException without declaring it.
            return false;
        }
    }

    private synchronized void outdate(Use use) {
        // In this order, a thread that finds the use gone also finds its values outdated.
        generation.incrementAndGet();
        uses.remove(use);
        // A value that was decoded in between may have lost its use.
        generation.incrementAndGet();
    }

    private Decoded decodeNow(Object name, Object bytes) {
        int began = generation.get();
        Set<Use> used = new HashSet<>();
        Object value = UsedClasses.collect(used, () -> decode.invoke(name, bytes));
        for (Use use : used) {
            if (uses.size() < USES_MAX) {
                uses.add(use);
                if (use.found() == null) {
                    hasMissing = true;
                }
            }
        }
        return new Decoded(value, began, !used.isEmpty());
    }

    private record Decoded(Object value, int generation, boolean usesClasses) {}

    /** A value that depends on classes. */
    final class Provisional {
        private final Object name;
        private final Object bytes;
        private volatile Decoded decoded;

        private Provisional(Object name, Object bytes, Decoded decoded) {
            this.name = name;
            this.bytes = bytes;
            this.decoded = decoded;
        }

        Object value() {
            if (decoded.generation != generation.get()) {
                synchronized (this) {
                    if (decoded.generation != generation.get()) {
                        decoded = decodeNow(name, bytes);
                    }
                }
            }
            return decoded.value;
        }
    }
}
