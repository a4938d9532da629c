package quorate.java;

import clojure.lang.AFn;
import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.RT;
import clojure.lang.Symbol;
import clojure.lang.Util;
import java.io.Closeable;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.ExecutionException;
import java.util.function.Function;
import quorate.impl.Answer;
import quorate.impl.Preloader;
import quorate.impl.Program;

/** Calls Clojure functions, so that no other class of this package shows them. */
final class Clj {
    static {
        Program.startsInJava();
        // dev/lein/maven_artifacts.clj records them.
        Preloader.classes("/quorate/java/classes.txt", null);
    }

    /** Not by clojure.java.api.Clojure: that also loads clojure.main and clojure.spec. */
    private static final IFn RESOLVE = RT.var("clojure.core", "requiring-resolve");

    /** Interning a keyword costs some 100 ns. */
    private static final ConcurrentMap<String, Keyword> KEYS = new ConcurrentHashMap<>();

    private Clj() {}

    /** A function of a namespace, which is loaded if need be. */
    static IFn function(String namespace, String name) {
        return (IFn) RESOLVE.invoke(Symbol.intern(namespace, name));
    }

    /** The keyword with this name; only for names that stand in the code. */
    static Keyword key(String name) {
        return KEYS.computeIfAbsent(name, Keyword::intern);
    }

    /** A map from keywords; {@code pairs} are names and values in turns, and those without a value are left out. */
    static IPersistentMap map(Object... pairs) {
        return with(PersistentArrayMap.EMPTY, pairs);
    }

    /** {@code map} with more {@code pairs}, see {@link #map}. */
    static IPersistentMap with(IPersistentMap map, Object... pairs) {
        IPersistentMap all = map;
        for (int i = 0; i < pairs.length; i += 2) {
            if (pairs[i + 1] != null) {
                all = all.assoc(key((String) pairs[i]), pairs[i + 1]);
            }
        }
        return all;
    }

    /** What {@code map}, a Clojure map, has under the keyword with this name. */
    @SuppressWarnings("unchecked")
    static <T> T get(Object map, String name) {
        return (T) ((Map<Object, Object>) map).get(key(name));
    }

    static long number(Object map, String name) {
        Number number = get(map, name);
        return number == null ? 0 : number.longValue();
    }

    static boolean truth(Object map, String name) {
        return Boolean.TRUE.equals(get(map, name));
    }

    /** The text under a name. Clojure programs may have put anything there. */
    static String text(Object map, String name) {
        Object found = get(map, name);
        return found == null ? null : found.toString();
    }

    /** A Clojure function of one argument. */
    static IFn fn(Function<Object, Object> function) {
        return new AFn() {
            @Override
            public Object invoke(Object argument) {
                return function.apply(argument);
            }
        };
    }

    /** A Clojure function that gives its argument, converted, to {@code action}, and throws what that throws. */
    static <A> IFn action(Function<Object, A> convert, Action<A> action) {
        return fn(argument -> {
            try {
                action.run(convert.apply(argument));
                return null;
            } catch (Exception e) {
                throw Util.sneakyThrow(e);
            }
        });
    }

    /** Calls Clojure. Failures of Quorate, and an interrupt while it waits, are thrown as {@link QuorateException}, all else as it is. */
    static <T> T call(Callable<T> call) {
        try {
            return call.call();
        } catch (ExceptionInfo failure) {
            throw QuorateException.of(failure);
        } catch (InterruptedException interrupt) {
            Thread.currentThread().interrupt();
            throw QuorateException.of(interrupt);
        } catch (Exception other) {
            throw Util.sneakyThrow(other);
        }
    }

    /**
     * The future that {@code answer} returns, or a failed one, so that callers have one place for what can happen to a right call. A wrong call throws; and so does any
     * in a transaction, which would otherwise take effect without it.
     */
    static CompletableFuture<?> asked(Callable<Object> answer) {
        try {
            return (CompletableFuture<?>) call(answer);
        } catch (QuorateException failure) {
            if (failure.reason() == QuorateException.Reason.INVALID || Transactions.running()) {
                throw failure;
            }
            return CompletableFuture.failedFuture(failure);
        }
    }

    private static QuorateException failure(Throwable failure) {
        return QuorateException.of(failure instanceof CompletionException ? failure.getCause() : failure);
    }

    /**
     * The future that {@code answer} returns, with {@code convert} applied to its value, and failing with {@link QuorateException}. In a transaction Clojure's functions
     * return null, for the outcome is that of the transaction; then the future is completed with null.
     */
    @SuppressWarnings("unchecked")
    static <A, T> CompletableFuture<T> then(Callable<Object> answer, Function<A, T> convert) {
        CompletableFuture<A> future = (CompletableFuture<A>) asked(answer);
        return future == null ? CompletableFuture.completedFuture(null) : future.handle((value, failure) -> {
            if (failure != null) {
                throw failure(failure);
            }
            try {
                return convert.apply(value);
            } catch (RuntimeException unreadable) {
                throw failure(unreadable);
            }
        });
    }

    /** Like {@link #then}, for something that belongs to whoever gets it: it is given back if the caller has cancelled the future, let it time out, or was interrupted in its {@code get}. */
    @SuppressWarnings("unchecked")
    static <T> CompletableFuture<T> handedOver(Callable<Object> answer, Function<Object, T> convert) {
        CompletableFuture<Object> source = (CompletableFuture<Object>) asked(answer);
        CompletableFuture<T> result = (CompletableFuture<T>) Answer.claim();
        source.whenComplete((value, failure) -> {
            if (failure != null) {
                result.completeExceptionally(failure(failure));
                return;
            }
            try {
                if (!result.complete(convert.apply(value)) && value != null) {
                    close(value);
                }
            } catch (QuorateException refused) {
                result.completeExceptionally(refused);
            }
        });
        result.whenComplete((value, failure) -> {
            if (failure != null) {
                source.cancel(true);
            }
        });
        return result;
    }

    /** The value of a future of this package. */
    static <T> T waitFor(CompletableFuture<T> future) {
        return call(() -> {
            try {
                return future.get();
            } catch (ExecutionException e) {
                throw e.getCause() instanceof Exception cause ? cause : e;
            }
        });
    }

    /** Closes something of Clojure's. */
    static void close(Object closeable) {
        call(() -> {
            ((Closeable) closeable).close();
            return null;
        });
    }
}
