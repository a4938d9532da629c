package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import org.junit.jupiter.api.function.Executable;
import quorate.java.QuorateException.Reason;

/** How calls and futures fail. */
final class Failures {
    private Failures() {}

    /** Why {@code future} fails, which it must. */
    static Reason reasonOf(CompletableFuture<?> future) {
        return failureOf(future).reason();
    }

    /** The exception with which {@code future} fails, which it must. */
    static QuorateException failureOf(CompletableFuture<?> future) {
        return (QuorateException) assertThrows(ExecutionException.class, future::get).getCause();
    }

    /** Asserts that {@code call} throws for this reason, with a message that contains {@code words}. */
    static QuorateException assertFails(Reason reason, String words, Executable call) {
        QuorateException failure = assertThrows(QuorateException.class, call);
        assertEquals(reason, failure.reason(), failure.getMessage());
        assertTrue(failure.getMessage().contains(words), failure.getMessage());
        return failure;
    }
}
