package quorate.java;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import org.junit.jupiter.api.Test;
import quorate.java.QuorateException.Reason;
import quorate.java.ReplicatedState.Step;

/** Queries of a replicated state, their grants, and work on its leader. */
class QueriesTest {
    private record Share(long each, long index) {}

    private static final QueryCodec<Long, Share> SHARE = new QueryCodec<>(Codec.number(), Codec.record(Share.class));

    private static ReplicatedState.Builder<Long, Long, Long> sum(String server) {
        return Quorate.state(server, 0L, (Long sum, Long n) -> new Step<>(sum + n, sum + n))
                .codecs(Codec.number(), Codec.number())
                .results(Codec.number())
                .query(SHARE, (sum, people, context) -> people < 0 ? null : new Share(sum / people, context.index()))
                .clientTokens(Token.of("reader", "r").query(), Token.of("writer", "w").submit());
    }

    private static Reason reason(CompletableFuture<?> failing) {
        return ((QuorateException) assertThrows(ExecutionException.class, failing::get).getCause()).reason();
    }

    @Test
    void membersAndClientsQueryWithinTheirGrants() throws Exception {
        try (TestCluster<ReplicatedState<Long, Long, Long>> cluster = TestCluster.start(1, QueriesTest::sum)) {
            var member = cluster.node(cluster.untilLeader());
            var reader = cluster.connect().token("r").openState(Codec.number(), Codec.number());
            var writer = cluster.connect().token("w").openState(Codec.number(), Codec.number());
            assertEquals(12L, writer.submit(12L).get());
            assertEquals(new Share(4, 1), member.query(SHARE, 3L).get());
            assertEquals(new Share(6, 1), reader.query(SHARE, 2L, Consistency.LOCAL).get());
            assertNull(reader.query(SHARE, -1L).get());
            assertEquals(Reason.STATE_MACHINE, reason(member.query(SHARE, 0L)));
            assertEquals(Reason.STATE_MACHINE, reason(reader.query(SHARE, 0L)));
            assertEquals(Reason.NO_RESULT, reason(reader.query(new QueryCodec<>(Codec.number(), Codec.number()), 1L)));
            assertEquals(Reason.DENIED, reason(reader.submit(1L)));
            assertEquals(Reason.DENIED, reason(writer.query(SHARE, 1L)));
        }
    }

    @Test
    void closingARegistrationInterruptsTheLeadersAction() throws Exception {
        try (TestCluster<ReplicatedState<Long, Long, Long>> cluster = TestCluster.start(1, QueriesTest::sum)) {
            var member = cluster.node(cluster.untilLeader());
            var began = new CompletableFuture<Long>();
            var ended = new CountDownLatch(1);
            Registration campaign = member.lead(term -> {
                began.complete(term);
                try {
                    Thread.sleep(Long.MAX_VALUE);
                } finally {
                    ended.countDown();
                }
            });
            assertEquals(member.status().term(), began.get(1, TimeUnit.MINUTES));
            campaign.close();
            assertTrue(ended.await(0, TimeUnit.SECONDS));
        }
    }
}
