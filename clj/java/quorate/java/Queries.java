package quorate.java;

import clojure.lang.AFn;
import clojure.lang.IFn;
import java.util.concurrent.CompletableFuture;
import java.util.function.Function;
import quorate.java.ReplicatedState.Query;
import quorate.java.ReplicatedState.QueryContext;

/** Both ends of a query of a state machine. */
final class Queries {
    private static final IFn QUERY = Clj.function("quorate.raft", "query");

    private Queries() {}

    /** The {@code :query} of a node whose Clojure state {@code unwrap} converts. */
    static <S, Q, A> IFn function(QueryCodec<Q, A> codec, Function<Object, S> unwrap, Query<S, Q, A> function) {
        return new AFn() {
            @Override
            public Object invoke(Object state, Object query, Object context) {
                var described = new QueryContext(Clj.number(context, "index"), Clj.number(context, "machine-version"));
                A answer = function.answer(unwrap.apply(state), Bytes.read(codec.queries(), query), described);
                return Bytes.write(codec.answers(), answer);
            }
        };
    }

    /** Sends {@code query} from a member or a client. */
    static <Q, A> CompletableFuture<A> ask(Object node, QueryCodec<Q, A> codec, Q query, Consistency consistency) {
        Args.given(codec, "codec");
        Args.given(query, "query");
        Args.given(consistency, "consistency");
        Object encoded = Bytes.write(codec.queries(), query);
        return Clj.then(() -> QUERY.invoke(node, encoded, consistency.options()), answer -> {
            try {
                return Bytes.read(codec.answers(), answer);
            } catch (RuntimeException failure) {
                throw QuorateException.noResult(
                        "The query ran, but its answer cannot be decoded. Use the servers' QueryCodec.", failure);
            }
        });
    }
}
