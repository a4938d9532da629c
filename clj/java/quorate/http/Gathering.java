package quorate.http;

import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;
import java.util.function.Consumer;
import java.util.function.Supplier;

/**
 * Holds writes back while more are unanswered, so that they reach the engine in fewer, larger batches.
 *
 * <p>The engine begins a batch as soon as the last one is committed. It cannot know that the server is still sending the answers of that one, whose
 * clients write again right after. On two cores this way gives 9 % more writes a second to 16 clients, and 3 to 6 % more to 64.
 */
public final class Gathering {
    /** While fewer writes are unanswered, none is held. */
    public static final int FEW = 8;
    /** The most writes that are held. */
    public static final int HELD_MAX = 64;
    /** A write is held for twice this time at most, however long the others take. It should be longer than a batch takes. */
    private static final long LOOK_MS = 5;

    private final Consumer<Runnable> together;
    private final Executor later;
    // Guarded by this.
    private List<Runnable> held = new ArrayList<>();
    private int unanswered;
    private boolean looking;

    /** {@code together} runs its argument, which starts several writes; it neither blocks nor throws. */
    public Gathering(Consumer<Runnable> together) {
        this(together, CompletableFuture.delayedExecutor(LOOK_MS, TimeUnit.MILLISECONDS, Runnable::run));
    }

    /** With a clock of the caller's: {@code later} runs a task after a while. */
    public Gathering(Consumer<Runnable> together, Executor later) {
        this.together = together;
        this.later = later;
    }

    /** Calls {@code start}, which must not block, now or soon and on any thread. Returns a future like its own, which also fails if it throws. */
    public <T> CompletableFuture<T> write(Supplier<CompletableFuture<T>> start) {
        CompletableFuture<T> answer = new CompletableFuture<>();
        release(hold(() -> begin(start, answer)));
        return answer;
    }

    private <T> void begin(Supplier<CompletableFuture<T>> start, CompletableFuture<T> answer) {
        CompletableFuture<T> started;
        try {
            started = start.get();
        } catch (Throwable refusal) {
            // Releases nothing, or refusals could nest without end.
            refused();
            answer.completeExceptionally(refusal);
            return;
        }
        started.whenComplete((value, thrown) -> {
            release(answered());
            if (thrown == null) {
                answer.complete(value);
            } else {
                answer.completeExceptionally(thrown);
            }
        });
    }

    private void release(List<Runnable> writes) {
        if (writes.size() == 1) {
            writes.get(0).run();
        } else if (!writes.isEmpty()) {
            together.accept(() -> writes.forEach(Runnable::run));
        }
    }

    // The following change the counts, and return the writes that go now.

    private synchronized List<Runnable> hold(Runnable write) {
        held.add(write);
        List<Runnable> due = due();
        lookLater();
        return due;
    }

    private synchronized List<Runnable> answered() {
        unanswered--;
        return due();
    }

    private synchronized void refused() {
        unanswered--;
    }

    /** {@code seen} was held a while ago. */
    private synchronized List<Runnable> look(List<Runnable> seen) {
        looking = false;
        List<Runnable> due = held == seen ? all() : List.of();
        lookLater();
        return due;
    }

    private List<Runnable> due() {
        boolean wait = held.isEmpty() || FEW <= unanswered && held.size() < Math.min(unanswered, HELD_MAX);
        return wait ? List.of() : all();
    }

    private List<Runnable> all() {
        List<Runnable> all = held;
        held = new ArrayList<>();
        unanswered += all.size();
        return all;
    }

    private void lookLater() {
        if (!looking && !held.isEmpty()) {
            looking = true;
            List<Runnable> seen = held;
            later.execute(() -> release(look(seen)));
        }
    }
}
