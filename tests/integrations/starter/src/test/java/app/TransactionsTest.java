package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import clojure.java.api.Clojure;
import clojure.lang.Var;
import java.nio.file.Path;
import java.time.Duration;
import java.time.Instant;
import java.util.List;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.atomic.AtomicInteger;
import javax.sql.DataSource;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.transaction.PlatformTransactionManager;
import org.springframework.transaction.TransactionDefinition;
import org.springframework.transaction.TransactionSystemException;
import org.springframework.transaction.annotation.Transactional;
import org.springframework.transaction.support.DefaultTransactionStatus;
import org.springframework.transaction.support.TransactionSynchronization;
import org.springframework.transaction.support.TransactionSynchronizationManager;
import org.springframework.transaction.support.TransactionTemplate;
import quorate.java.Codec;
import quorate.java.FencedLock;
import quorate.java.Job;
import quorate.java.JobId;
import quorate.java.JobInfo;
import quorate.java.JobOption;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.Offer;
import quorate.java.QueueOption;
import quorate.java.Quorate;
import quorate.java.QuorateException;
import quorate.java.Token;
import quorate.spring.QuorateListener;
import quorate.spring.QuorateLockRegistry;

/** Jobs, puts and locks in the transactions of a database. */
class TransactionsTest {
    private static final ConfigurableApplicationContext APP = client(JobsTest.Database.class).run();
    private static final KvStore CLIENT = APP.getBean(KvStore.class);
    private static final JdbcTemplate JDBC = APP.getBean(JdbcTemplate.class);
    private static final Duration HOUR = Duration.ofHours(1);

    private final String name = UUID.randomUUID().toString();
    private final JobQueue<String> queue = CLIENT.queue(name, Codec.text());

    @BeforeEach
    void emptyTheTable() {
        JDBC.update("delete from rows");
    }

    @AfterAll
    static void stop() {
        APP.close();
    }

    private static TransactionTemplate transactions(int propagation) {
        TransactionTemplate template = new TransactionTemplate(APP.getBean(PlatformTransactionManager.class));
        template.setPropagationBehavior(propagation);
        return template;
    }

    private static void run(int propagation, boolean commit, Runnable body) {
        transactions(propagation).executeWithoutResult(transaction -> {
            body.run();
            if (!commit) {
                transaction.setRollbackOnly();
            }
        });
    }

    private static void commit(Runnable body) {
        run(TransactionDefinition.PROPAGATION_REQUIRES_NEW, true, body);
    }

    private static void rollBack(Runnable body) {
        run(TransactionDefinition.PROPAGATION_REQUIRES_NEW, false, body);
    }

    private static void outside(Runnable body) {
        run(TransactionDefinition.PROPAGATION_NOT_SUPPORTED, true, body);
    }

    private static List<String> rows(ApplicationContext app) {
        return app.getBean(JdbcTemplate.class).queryForList("select name from rows", String.class);
    }

    private List<String> jobs() {
        return queue.jobs(null, 100).jobs().stream().map(job -> job.value() + " " + job.state()).toList();
    }

    static class Transfers {
        static final AtomicInteger BEGUN = new AtomicInteger();

        @Autowired
        JdbcTemplate jdbc;

        @Transactional
        @QuorateListener(queue = "${queue}", attempts = "1", timeout = "${timeout:}")
        public void transfer(String how, Job<?> job) throws InterruptedException {
            jdbc.update("insert into rows values ('debit')");
            BEGUN.incrementAndGet();
            if (how.equals("acknowledges itself")) {
                job.done().join();
                return;
            }
            try {
                new CountDownLatch(1).await();
            } catch (InterruptedException interrupt) {
                if (how.equals("throws")) {
                    throw interrupt;
                }
            }
        }
    }

    /** Spring commits after a checked exception, so a deploy used to leave the debit without its credit. */
    @Test
    void theTransactionOfAnInterruptedJobIsRolledBack() {
        for (String cause : List.of("shutdown", "timeout", "cancellation")) {
            try (var app = client(JobsTest.Database.class, Transfers.class)
                    .run("--queue=" + name, "--timeout=" + (cause.equals("timeout") ? "300ms" : ""),
                            "--quorate.jobs.grace-period=" + (cause.equals("shutdown") ? "0s" : "1m"))) {
                for (String how : List.of("throws", "returns")) {
                    int before = Transfers.BEGUN.get();
                    JobId id = queue.offer(how).join().id();
                    until(() -> Transfers.BEGUN.get() > before);
                    if (cause.equals("cancellation")) {
                        queue.cancel(id).join();
                    }
                    app.stop();
                    assertThat(rows(app)).as(cause + ", " + how).isEmpty();
                    queue.cancel(id).join();
                    app.start();
                }
            }
        }
    }

    @Test
    void aJobThatAcknowledgesItselfStillCommits() {
        try (var app = client(JobsTest.Database.class, Transfers.class).run("--queue=" + name)) {
            queue.put("acknowledges itself").join();
            until(() -> rows(app).equals(List.of("debit")));
        }
    }

    @Test
    void aPutWaitsForTheCommitAndIsUndoneByARollback() {
        for (JobOption[] options : new JobOption[][] {{}, {JobOption.id("id")}, {JobOption.key("key")}}) {
            rollBack(() -> queue.put("undone", options));
            assertThat(jobs()).isEmpty();
            commit(() -> {
                JobId id = queue.offer("kept", options).join().id();
                // A crash here would run it then.
                assertThat(queue.job(id).orElseThrow().dueAt().orElseThrow())
                        .isBetween(Instant.now().plusSeconds(500), Instant.now().plusSeconds(602));
            });
            assertThat(jobs()).containsExactly("kept READY");
            queue.purge().join();
        }
    }

    @Test
    void aJobKeepsItsOwnDueTime() {
        Instant later = Instant.ofEpochMilli(System.currentTimeMillis()).plus(HOUR);
        commit(() -> {
            queue.put("soon", JobOption.id("soon"), JobOption.delay(Duration.ofMinutes(2)));
            queue.put("later", JobOption.id("later"), JobOption.at(later)).join();
            queue.put("never", JobOption.at(Instant.MAX)).join();
            assertThat(queue.job(JobId.of("later")).orElseThrow().dueAt().orElseThrow()).isAfter(later);
        });
        assertThat(queue.job(JobId.of("soon")).orElseThrow().dueIn().orElseThrow().toSeconds()).isBetween(30L, 120L);
        assertThat(queue.job(JobId.of("later")).orElseThrow().dueAt()).hasValue(later);
    }

    @Test
    void aTransactionChangesOnlyTheJobsThatItAdded() {
        JobOption id = JobOption.id("id");
        queue.put("earlier", id, JobOption.delay(HOUR)).join();
        rollBack(() -> assertThat(queue.offer("second", id).join().result()).isEqualTo(Offer.Result.DUPLICATE));
        commit(() -> queue.put("third", id));
        assertThat(jobs()).containsExactly("earlier DELAYED");
        queue.purge().join();

        rollBack(() -> {
            queue.put("undone", id).join();
            outside(() -> queue.put("replacement", id, JobOption.replace(), JobOption.delay(HOUR)).join());
        });
        assertThat(jobs()).containsExactly("replacement DELAYED");
        queue.purge().join();

        commit(() -> {
            queue.put("cancelled", id).join();
            queue.cancel(JobId.of("id")).join();
            queue.put("again", id, JobOption.delay(Duration.ofMinutes(2))).join();
        });
        assertThat(jobs()).containsExactly("again DELAYED");
    }

    @Test
    void aJobThatAnotherTransactionHasCommittedSurvivesARollback() {
        JobOption id = JobOption.id("id");
        rollBack(() -> {
            queue.put("job", id).join();
            commit(() -> assertThat(queue.offer("job", id).join().result()).isEqualTo(Offer.Result.DUPLICATE));
        });
        assertThat(jobs()).containsExactly("job READY");

        commit(() -> {
            queue.put("job", id).join();
            queue.cancel(JobId.of("id")).join();
        });
        assertThat(jobs()).containsExactly("job READY");
    }

    @Test
    void jobsWithAKeyKeepTheirOrderAndAreFoundAfterTheyHaveMoved() {
        JobOption key = JobOption.key("key");
        JobId head = queue.offer("head", key).join().id();
        rollBack(() -> {
            queue.put("undone", key, JobOption.id("undone")).join();
            queue.put("undone too", key).join();
            queue.cancel(head).join();
        });
        assertThat(jobs()).isEmpty();
        commit(() -> {
            queue.put("first", key, JobOption.id("first"));
            queue.put("second", key);
            queue.put("third", key, JobOption.id("third"));
        });
        for (String expected : List.of("first", "second", "third")) {
            try (Job<String> job = queue.poll(Duration.ofSeconds(30)).join().orElseThrow()) {
                assertThat(job.value()).isEqualTo(expected);
                job.done().join();
            }
        }
    }

    @Test
    void aRollbackToASavepointUndoesOnlyTheLaterPuts() {
        commit(() -> {
            queue.put("before");
            run(TransactionDefinition.PROPAGATION_NESTED, false, () -> queue.put("undone"));
            queue.put("after");
        });
        assertThat(jobs()).containsExactly("before READY", "after READY");
    }

    @Test
    void aReplacingPutIsRefusedUntilTheCommit() {
        JobOption id = JobOption.id("id");
        commit(() -> {
            for (JobOption replacing : List.of(JobOption.replace(), JobOption.successor())) {
                assertThatThrownBy(() -> queue.put("refused", id, replacing).join())
                        .hasMessageContaining("Put it after the commit");
            }
            TransactionSynchronizationManager.registerSynchronization(new TransactionSynchronization() {
                @Override
                public void afterCommit() {
                    queue.put("ordinary", id, JobOption.replace()).join();
                    assertThat(jobs()).containsExactly("ordinary READY");
                }
            });
        });
        assertThat(jobs()).containsExactly("ordinary READY");
    }

    @Test
    void aPutThatFailsUnnoticedRollsItsTransactionBack() {
        JobQueue<String> full =
                CLIENT.queue(name, Codec.text(), QueueOption.limit(1), QueueOption.timeout(Duration.ofSeconds(2)));
        until(() -> full.put("filler", JobOption.id("filler")).handle((id, failure) -> failure == null).join());
        assertThatThrownBy(() -> commit(() -> {
                    JDBC.update("insert into rows values ('unnoticed')");
                    full.put("lost");
                }))
                .hasMessageContaining("its job could not be put");
        commit(() -> {
            JDBC.update("insert into rows values ('handled')");
            assertThatThrownBy(() -> full.put("refused").join()).hasCauseInstanceOf(QuorateException.class);
        });
        assertThat(rows(APP)).containsExactly("handled");
    }

    @Test
    void aJobRunsIfTheOutcomeOfItsCommitIsUnknown() {
        @SuppressWarnings("serial")
        var cutOff = new DataSourceTransactionManager(APP.getBean(DataSource.class)) {
            @Override
            protected void doCommit(DefaultTransactionStatus status) {
                throw new TransactionSystemException("The connection was lost.");
            }
        };
        assertThatThrownBy(() -> new TransactionTemplate(cutOff).executeWithoutResult(_ -> queue.put("job")))
                .isInstanceOf(TransactionSystemException.class);
        assertThat(jobs()).containsExactly("job READY");
    }

    @Test
    void aLongTransactionRenewsTheDelay() {
        Var renewal = (Var) Clojure.var("quorate.impl.queues.provisional", "renew-ms");
        Object usual = renewal.getRawRoot();
        renewal.bindRoot(100L);
        try {
            rollBack(() -> {
                JobId id = queue.offer("job").join().id();
                Instant first = queue.job(id).flatMap(JobInfo::dueAt).orElseThrow();
                until(() -> queue.job(id).flatMap(JobInfo::dueAt).orElseThrow().isAfter(first));
            });
            assertThat(jobs()).isEmpty();
        } finally {
            renewal.bindRoot(usual);
        }
    }

    @Test
    void aTokenThatCouldNotCancelTheJobCannotPutIt(@TempDir Path files) {
        try (KvStore server = Apps.server(files)
                        .clientTokens(Token.of("app", Effects.SECRET).produceQueues(name))
                        .open();
                KvStore producer = Quorate.connect(server.cluster().clientAddress().orElseThrow())
                        .token(Effects.SECRET)
                        .open()) {
            assertThatThrownBy(() -> commit(() -> producer.queue(name, Codec.text()).put("job").join()))
                    .hasMessageContaining("needs the right to administer its queue");
            assertThat(server.queue(name, Codec.text()).jobs(null, 1).jobs()).isEmpty();
        }
    }

    @Test
    void aLockOfTheRegistryLastsUntilItsTransactionHasEnded() {
        FencedLock lock = APP.getBean(QuorateLockRegistry.class).obtain(name);
        Runnable body = () -> {
            for (int i = 0; i < 2; i++) {
                lock.lock();
                lock.unlock();
            }
            assertThat(lock.getHoldCount()).isZero();
            assertThatThrownBy(lock::unlock).isInstanceOf(IllegalMonitorStateException.class);
            assertThat(STORE.fencedLock(name).isLocked()).isTrue();
        };
        commit(body);
        until(() -> !STORE.fencedLock(name).isLocked());
        rollBack(body);
        until(() -> !STORE.fencedLock(name).isLocked());
    }

    @Test
    void aWriteThatFailsUnnoticedUnderALockRollsTheTransactionBack() {
        FencedLock lock = APP.getBean(QuorateLockRegistry.class).obtain(name);
        CLIENT.put(name, new byte[] {'x'}).join();
        assertThatThrownBy(() -> commit(() -> {
                    lock.lock();
                    JDBC.update("insert into rows values ('uncounted')");
                    CLIENT.add(name, 1);
                    lock.unlock();
                }))
                .hasMessageContaining("a write that it began under a lock has failed");
        assertThat(rows(APP)).isEmpty();
        until(() -> !STORE.fencedLock(name).isLocked());
    }

    @Test
    void aTransactionWhoseLockIsLostBeforeTheCommitIsRolledBack() {
        FencedLock lock = APP.getBean(QuorateLockRegistry.class).obtain(name);
        assertThatThrownBy(() -> commit(() -> {
                    lock.lock();
                    JDBC.update("insert into rows values ('unprotected')");
                    var grant = lock.getGrant();
                    lock.unlock();
                    CompletableFuture.runAsync(grant::close).join();
                    until(() -> !grant.held());
                }))
                .isInstanceOfSatisfying(
                        QuorateException.class, e -> assertThat(e.reason()).isEqualTo(QuorateException.Reason.LOST));
        assertThat(rows(APP)).isEmpty();
        assertThat(lock.tryLock()).isTrue();
        lock.unlock();
    }
}
