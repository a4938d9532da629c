package quorate.java;

import clojure.lang.AFn;
import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import java.util.concurrent.CompletableFuture;
import quorate.impl.Answer;

/** Submits commands to a state machine, from a member or a client. Without a codec, results pass unchanged. */
record Commands<C, R>(Object node, Codec<C> commands, Codec<R> results) {
    private static final IFn NEW_ENTRY = Clj.function("quorate.raft", "new-entry");

    /** Replaces a result that its codec rejected. Throwing instead would let that codec affect the state. */
    private record UnencodableResult(Throwable cause) {}

    /** What the state machine returns to Clojure for {@code result}. */
    static <R> Object encoded(Codec<R> results, R result) {
        try {
            return results == null ? result : Bytes.write(results, result);
        } catch (Throwable failure) {
            return new UnencodableResult(failure);
        }
    }

    @SuppressWarnings("unchecked")
    CompletableFuture<R> submit(C command) {
        Args.given(command, "command");
        Transactions.outside("submit");
        Object entry = Bytes.write(commands, command);
        Callback callback = new Callback();
        return (CompletableFuture<R>) Clj.asked(() -> {
            NEW_ENTRY.invoke(node, entry, callback);
            return callback.future;
        });
    }

    /** Completes a future directly, without the further futures that {@code quorate.raft/submit} would need. */
    private final class Callback extends AFn {
        private final Answer future = new Answer();

        @Override
        public Object invoke(Object outcome) {
            if (outcome instanceof ExceptionInfo failure
                    && QuorateException.of(failure).code().startsWith(":raft/")) {
                return future.completeExceptionally(QuorateException.of(failure));
            }
            if (outcome instanceof UnencodableResult result) {
                return failApplied("encoded. Fix the codec passed to results(..).", result.cause());
            }
            try {
                return future.complete(results == null ? outcome : Bytes.read(results, outcome));
            } catch (Throwable failure) {
                return failApplied("decoded. Pass the same codec to the servers' results(..).", failure);
            }
        }

        private boolean failApplied(String problem, Throwable cause) {
            return future.completeExceptionally(
                    QuorateException.noResult("The command was applied, but its result cannot be " + problem, cause));
        }
    }
}
