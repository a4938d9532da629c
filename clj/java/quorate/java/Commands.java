package quorate.java;

import clojure.lang.AFn;
import clojure.lang.ExceptionInfo;
import clojure.lang.IFn;
import java.util.concurrent.CompletableFuture;
import quorate.impl.Answer;
import quorate.impl.Scope;

/** Submits commands to a state machine, from a member or a client. Without a codec, results pass unchanged. */
record Commands<C, R>(Object node, Codec<C> commands, Codec<R> results) {
    private static final IFn NEW_ENTRY = Clj.function("quorate.raft", "new-entry");

    /** What the state machine returns to Clojure for {@code result}. */
    static <R> Object encoded(Codec<R> results, R result) {
        try {
            return results == null ? result : Edn.inAnyOrder(() -> Bytes.write(results, result));
        } catch (Throwable failure) {
            // Returned, because throwing would let this codec affect the state.
            return new ExceptionInfo(
                    "The command was applied, but its result cannot be encoded. Fix the codec passed to results(..).",
                    Clj.map("error", Clj.key("raft/no-result")),
                    failure);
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
            return Scope.note(callback.future);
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
            try {
                return future.complete(results == null ? outcome : Bytes.read(results, outcome));
            } catch (Throwable failure) {
                return future.completeExceptionally(QuorateException.noResult(
                        "The command was applied, but its result cannot be decoded. Pass the same codec to the"
                                + " servers' results(..).",
                        failure));
            }
        }
    }
}
