package quorate.java;

import clojure.lang.IFn;
import clojure.lang.IPersistentMap;
import clojure.lang.RT;
import clojure.lang.Util;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import java.util.stream.IntStream;

/** Takes jobs from a Clojure queue, or a vector of queues. */
final class Consumers {
    private static final IFn TAKE = Clj.function("quorate.queues", "take!");
    private static final IFn WORK = Clj.function("quorate.queues", "work!");
    private static final IFn QUEUE_NAME = Clj.function("quorate.queues", "queue-name");

    private final Object source;
    private final Object weights;

    /** {@code weights} is null for strict order. */
    Consumers(Object source, List<Long> weights) {
        this.source = source;
        this.weights = weights == null ? null : Clj.vector(weights.toArray());
    }

    <T> CompletableFuture<Job<T>> take(Function<Object, Job<T>> convert) {
        Transactions.outside("take");
        return Clj.handedOver(() -> TAKE.invoke(source, Clj.map("weights", weights)), convert);
    }

    <T> CompletableFuture<Optional<Job<T>>> poll(Duration time, Function<Object, Job<T>> convert) {
        Args.given(time, "time");
        Transactions.outside("poll");
        return Clj.handedOver(
                () -> TAKE.invoke(source, Clj.map("weights", weights, "timeout-ms", Args.positiveMillis(time))),
                job -> Optional.ofNullable(job).map(convert));
    }

    Registration work(int threads, IFn handler, WorkOption[] options) {
        Args.given(options, "options");
        IPersistentMap given = Objects.requireNonNullElseGet(Option.map(options), Clj::map);
        IPersistentMap all = Clj.with(given, "weights", weights, "threads", Args.atLeast(1, threads, "threads"));
        Object workers = Clj.call(() -> WORK.invoke(source, handler, all));
        return () -> Clj.close(workers);
    }

    /** The position in the vector of the queue that {@code job} was taken from. */
    int indexOf(Object job) {
        Object name = QUEUE_NAME.invoke(job);
        return IntStream.range(0, RT.count(source))
                .filter(i -> Util.equiv(name, Clj.get(RT.nth(source, i), "name")))
                .findFirst()
                .orElseThrow();
    }
}
