package quorate.java;

import clojure.lang.AFn;
import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.IPersistentVector;
import clojure.lang.Keyword;
import clojure.lang.PersistentArrayMap;
import clojure.lang.RT;
import clojure.lang.Util;
import java.io.Closeable;
import java.time.Duration;
import java.util.Iterator;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.OptionalLong;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ConcurrentMap;
import java.util.concurrent.ExecutionException;
import java.util.function.BiFunction;
import java.util.function.Function;
import quorate.impl.Answer;
import quorate.impl.Claim;
import quorate.impl.Scope;
import quorate.impl.Vars;

/** The bridge from the Java API to Clojure. */
final class Clj {
    /** Resolving it starts Clojure under the right class loader, before any method of this class can do otherwise. */
    private static final IFn VEC = Vars.resolve("clojure.core", "vec");

    /** Avoids interning a keyword on every call. */
    private static final ConcurrentMap<String, Keyword> KEYS = new ConcurrentHashMap<>();

    private static final String SERVER_RESOURCE = "quorate/page/index.html";

    private Clj() {}

    /** Returns a function whose namespace is loaded on its first call. */
    static IFn function(String namespace, String name) {
        if (namespace.equals("quorate.ring") && Clj.class.getClassLoader().getResource(SERVER_RESOURCE) == null) {
            throw QuorateException.invalid("The HTTP API is not installed. Add the dependency quorate-server,"
                    + " with the same group and version as quorate.");
        }
        return new LazyFunction(namespace, name);
    }

    static IPersistentVector vector(Object... items) {
        return (IPersistentVector) VEC.invoke((Object) items);
    }

    /** Returns a keyword. Pass only literals: the cache is never evicted. */
    static Keyword key(String name) {
        return KEYS.computeIfAbsent(name, Keyword::intern);
    }

    /** Builds a map with keyword keys from alternating names and values, omitting null values. */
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

    /** Looks up a keyword in a Clojure map. */
    @SuppressWarnings("unchecked")
    static <T> T get(Object map, String name) {
        return (T) ((Map<Object, Object>) map).get(key(name));
    }

    static long number(Object map, String name) {
        return required(map, name, Number.class).longValue();
    }

    static long numberOr(Object map, String name, long absent) {
        return get(map, name) == null ? absent : number(map, name);
    }

    static OptionalLong optionalNumber(Object map, String name) {
        return map == null || get(map, name) == null ? OptionalLong.empty() : OptionalLong.of(number(map, name));
    }

    static Optional<Duration> duration(Object map, String name) {
        return optionalNumber(map, name).stream().mapToObj(Duration::ofMillis).findAny();
    }

    /** Looks up a keyword value and returns the enum constant of the same name. */
    static <E extends Enum<E>> E constant(Object map, String name, Class<E> type) {
        return Enum.valueOf(type, required(map, name, Keyword.class).getName().toUpperCase(Locale.ROOT));
    }

    static <T> List<T> list(Object items, Function<Object, T> convert) {
        return ((List<?>) items).stream().map(convert).toList();
    }

    /** Converts the elements of a Clojure collection lazily, translating failures like {@link #call}. */
    static <T> Iterator<T> iterator(Object items, Function<Object, T> convert) {
        Iterator<?> inner = call(() -> RT.iter(items));
        return new Iterator<>() {
            @Override
            public boolean hasNext() {
                return call(inner::hasNext);
            }

            @Override
            public T next() {
                return convert.apply(call(inner::next));
            }
        };
    }

    /** The payload of a listed job, schedule or dead letter. */
    static Object payload(Object map, String name) {
        if (get(map, "undecodable") != null) {
            throw QuorateException.undecodable(text(map, "undecodable"));
        }
        return get(map, name);
    }

    static boolean truth(Object map, String name) {
        return required(map, name, Boolean.class);
    }

    /** Looks up a boolean that is present only when it is true. */
    static boolean flag(Object map, String name) {
        return Boolean.TRUE.equals(get(map, name));
    }

    private static <T> T required(Object map, String name, Class<T> type) {
        Object value = get(map, name);
        if (!type.isInstance(value)) {
            throw new IllegalStateException("Expected a " + type.getSimpleName() + " under :" + name + ", but found "
                    + (value == null ? "none" : value.getClass().getName()) + ". Please report this bug in Quorate.");
        }
        return type.cast(value);
    }

    /** Looks up a keyword and converts the value, which Clojure callers may have given any type, to a string. */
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

    /** Adapts {@code action} to a Clojure function that converts its argument first. */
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

    /** Like {@link #action}. The function returns the stage, for which a worker waits. */
    static <A> IFn asyncAction(Function<Object, A> convert, AsyncAction<A> action) {
        return fn(argument -> {
            try {
                return Objects.requireNonNull(
                        action.run(convert.apply(argument)), "The worker returned null; return a CompletionStage.");
            } catch (Exception e) {
                throw Util.sneakyThrow(e);
            }
        });
    }

    /** Calls Clojure, translating Quorate's errors and interrupts to {@link QuorateException}. */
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
     * Calls {@code answer} and turns a synchronous failure into a failed future. Invalid calls still throw, as does any
     * failure inside a transaction, which would otherwise commit without the call.
     */
    static CompletableFuture<?> asked(Callable<Object> answer) {
        try {
            return (CompletableFuture<?>) call(answer);
        } catch (QuorateException failure) {
            if (failure.reason() == QuorateException.Reason.INVALID || Transactions.running()) {
                throw failure;
            }
            Answer refused = new Answer();
            refused.completeExceptionally(failure);
            return Scope.note(refused);
        }
    }

    /** For a stage that has handled some failures of a write: the others still count; see {@link Scope}. */
    @SuppressWarnings("unchecked")
    static <T> CompletableFuture<T> noted(CompletableFuture<T> stage) {
        return (CompletableFuture<?>) stage instanceof Answer own ? (CompletableFuture<T>) Scope.note(own) : stage;
    }

    private static QuorateException failure(Throwable failure) {
        return QuorateException.of(failure instanceof CompletionException ? failure.getCause() : failure);
    }

    /**
     * Converts the result of the future from {@code answer}, and its failure to {@link QuorateException}. Inside a
     * transaction, where Clojure returns no future, the result is null.
     */
    @SuppressWarnings("unchecked")
    static <A, T> CompletableFuture<T> then(Callable<Object> answer, Function<A, T> convert) {
        CompletableFuture<?> future = asked(answer);
        BiFunction<Object, Throwable, T> translate = (value, failure) -> {
            if (failure != null) {
                throw failure(failure);
            }
            try {
                return convert.apply((A) value);
            } catch (Exception unreadable) {
                throw failure(unreadable);
            }
        };
        return switch (future) {
            case null -> CompletableFuture.completedFuture(null);
            case Answer own -> own.translated(translate);
            default -> future.handle(translate);
        };
    }

    /**
     * Like {@link #then}, for a resource that the caller will own. It is released if the future is cancelled, completed
     * by a timer or abandoned, or if its {@code get} is interrupted.
     */
    @SuppressWarnings("unchecked")
    static <T> CompletableFuture<T> handedOver(Callable<Object> answer, Function<Object, T> convert) {
        CompletableFuture<?> asked = asked(answer);
        return (CompletableFuture<T>)
                (asked instanceof Claim claim ? claim.converted(convert::apply, Clj::failure) : asked);
    }

    /** Waits for a future and unwraps its failure. */
    static <T> T waitFor(CompletableFuture<T> future) {
        return call(() -> {
            try {
                return future.get();
            } catch (ExecutionException e) {
                throw e.getCause() instanceof Exception cause ? cause : e;
            }
        });
    }

    /** Closes a Clojure resource. */
    static void close(Object closeable) {
        call(() -> {
            ((Closeable) closeable).close();
            return null;
        });
    }
}
