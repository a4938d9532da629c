package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.io.IOException;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneId;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.CountDownLatch;
import java.util.function.Consumer;
import javax.sql.DataSource;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import org.springframework.context.annotation.Bean;
import org.springframework.jdbc.core.JdbcTemplate;
import org.springframework.jdbc.datasource.DataSourceTransactionManager;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseBuilder;
import org.springframework.jdbc.datasource.embedded.EmbeddedDatabaseType;
import org.springframework.scheduling.annotation.Async;
import org.springframework.transaction.annotation.EnableTransactionManagement;
import org.springframework.transaction.annotation.Transactional;
import quorate.java.Codec;
import quorate.java.DeadLetter;
import quorate.java.Job;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.QueueOption;
import quorate.java.Recurrence;
import quorate.spring.QuorateListener;
import quorate.spring.QuorateScheduled;

@ExtendWith(OutputCaptureExtension.class)
class JobsTest {
    private static JobQueue<String> queue(String name, String... jobs) {
        JobQueue<String> queue = STORE.queue(name, Codec.text());
        List.of(jobs).forEach(job -> queue.put(job).join());
        return queue;
    }

    record Mail(String to) {}

    abstract static class Generic<T> {
        final List<Object> seen = new CopyOnWriteArrayList<>();

        @QuorateListener(queue = "inherited")
        void inherited(T value) {
            seen.add(value);
        }
    }

    static class Signatures extends Generic<Mail> {
        @Bean
        static Codec<Long> doubled() {
            return Codec.number().as(n -> n * 2, n -> n / 2);
        }

        @QuorateListener(queue = "${queue.name}", threads = "${queue.threads:2}")
        private void both(List<Mail> mails, Job<?> job) {
            seen.add(mails.get(0).to() + " " + job.attempt());
        }

        @QuorateListener(queue = "only-job")
        void onlyJob(Job<Mail> job) {
            seen.add(job.value());
        }

        @QuorateListener(queue = "own-codec", codec = "doubled")
        void ownCodec(long n) {
            seen.add(n);
        }
    }

    @Test
    void handlersGetTheirArgumentsEvenIfBeansAreLazy() {
        queue("inherited", "{\"to\":\"ada\"}");
        queue("lists", "[{\"to\":\"bob\"}]");
        queue("only-job", "{\"to\":\"cy\"}");
        JobQueue<String> last = queue("own-codec", "21");
        try (var app = client(Signatures.class).run("--queue.name=lists", "--spring.main.lazy-initialization=true")) {
            until(() -> last.stats().completed() == 1);
            List<Object> seen = app.getBean(Signatures.class).seen;
            until(() -> seen.size() == 4);
            assertThat(seen).containsExactlyInAnyOrder(new Mail("ada"), "bob 1", new Mail("cy"), 42L);
        }
    }

    static class Failing {
        @QuorateListener(queue = "throws", attempts = "1")
        void fail(String job) throws IOException {
            throw new IOException("The printer is on fire.");
        }

        @QuorateListener(queue = "hangs", attempts = "1", timeout = "100ms")
        void hang(String job) throws InterruptedException {
            new CountDownLatch(1).await();
        }
    }

    @Test
    void jobsThatThrowOrHangBecomeDeadLetters() {
        try (var app = client(Failing.class).run()) {
            JobQueue<String> throwing = queue("throws", "job");
            JobQueue<String> hanging = queue("hangs", "job");
            until(() -> throwing.stats().dead() == 1 && hanging.stats().dead() == 1);
            assertThat(throwing.options().attempts()).isOne();
            assertThat(throwing.deadLetters().jobs(null, 1).jobs().get(0).value().reason()).contains("on fire");
        }
    }

    @EnableTransactionManagement
    static class Database {
        @Bean
        DataSource dataSource() {
            return new EmbeddedDatabaseBuilder().setType(EmbeddedDatabaseType.H2).generateUniqueName(true).build();
        }

        @Bean
        JdbcTemplate jdbc(DataSource source) {
            JdbcTemplate jdbc = new JdbcTemplate(source);
            jdbc.execute("create table rows (name varchar)");
            return jdbc;
        }

        @Bean
        DataSourceTransactionManager transactions(DataSource source) {
            return new DataSourceTransactionManager(source);
        }
    }

    static class ClassProxy {
        @Autowired
        JdbcTemplate jdbc;

        @Transactional
        @QuorateListener(queue = "proxied-class", attempts = "1")
        public void accept(String name) {
            jdbc.update("insert into rows values (?)", name);
            assertThat(name).isNotEqualTo("rolled back");
        }
    }

    static class InterfaceProxy extends ClassProxy implements Consumer<String> {
        @Override
        @Transactional
        @QuorateListener(queue = "proxied-interface", attempts = "1")
        public void accept(String name) {
            super.accept(name);
        }
    }

    @Test
    void handlersAreCalledThroughTheirProxies() {
        var queues = List.of(
                queue("proxied-class", "rolled back", "class"), queue("proxied-interface", "rolled back", "interface"));
        try (var app = client(Database.class, ClassProxy.class, InterfaceProxy.class).run()) {
            until(() -> queues.stream().allMatch(queue -> queue.stats().jobs() == 0));
            assertThat(app.getBean(JdbcTemplate.class).queryForList("select name from rows", String.class))
                    .containsExactlyInAnyOrder("class", "interface");
        }
    }

    static class Slow {
        final CountDownLatch finish = new CountDownLatch(1);
        final List<Thread> threads = new CopyOnWriteArrayList<>();

        @Autowired
        KvStore store;

        @QuorateListener(queue = "${slow}")
        void run(String job) throws InterruptedException {
            threads.add(Thread.currentThread());
            finish.await();
            store.put(job, new byte[0]).join();
        }

        @QuorateListener(queue = "${slow}-idle")
        void runToo(String job) {
            threads.add(Thread.currentThread());
        }
    }

    @Test
    void shutdownStopsTakingJobsAndLetsRunningOnesFinish() {
        JobQueue<String> queue = queue("graceful", "finished");
        queue("graceful-idle", "job");
        var app = client(Slow.class)
                .properties("quorate.jobs.grace-period=5m", "spring.lifecycle.timeout-per-shutdown-phase=6m")
                .run("--slow=graceful");
        Slow slow = app.getBean(Slow.class);
        until(() -> slow.threads.size() == 2);
        CompletableFuture<Void> closing = CompletableFuture.runAsync(app::close);
        until(() -> slow.threads.stream().anyMatch(thread -> !thread.isAlive()));
        assertThat(closing).isNotDone();
        slow.finish.countDown();
        closing.join();
        assertThat(STORE.get("finished").join()).isPresent();
        assertThat(queue.stats().completed()).isOne();
        assertThat(queue.stats().failed()).isZero();
        assertThat(slow.threads).noneMatch(Thread::isAlive);
    }

    @Test
    void aJobThatOutlastsTheGracePeriodIsRequeuedAndRunsAfterARestart() {
        JobQueue<String> queue = queue("restarted", "job");
        try (var app = client(Slow.class).run("--slow=restarted", "--quorate.jobs.grace-period=0s")) {
            Slow slow = app.getBean(Slow.class);
            until(() -> slow.threads.size() == 1);
            app.stop();
            until(() -> queue.stats().ready() == 1);
            slow.finish.countDown();
            app.start();
            until(() -> queue.stats().completed() == 1);
            assertThat(queue.stats().failed()).isZero();
        }
    }

    @Test
    void workersAreVirtualThreadsIfAskedFor() {
        queue("virtual-idle", "job");
        try (var app = client(Slow.class).run("--slow=virtual", "--spring.threads.virtual.enabled=true")) {
            List<Thread> threads = app.getBean(Slow.class).threads;
            until(() -> threads.size() == 1);
            assertThat(threads.getFirst().isVirtual()).isTrue();
        }
    }

    static class Schedules {
        static final List<Instant> TICKS = new CopyOnWriteArrayList<>();

        @QuorateScheduled(name = "often", every = "${period}")
        void often(Job<?> job) {
            TICKS.add(job.tick().orElseThrow());
        }

        @QuorateScheduled(name = "nightly", cron = "0 0 3 * * *", zone = "Europe/Berlin")
        void nightly() {}

        @QuorateScheduled(name = "disabled", cron = "${unset:-}")
        void disabled() {}
    }

    @Test
    void eachTickRunsOnOneInstance() {
        try (var first = client(Schedules.class).run("--period=1s");
                var second = client(Schedules.class).run("--period=PT1S")) {
            int before = Schedules.TICKS.size();
            until(() -> Schedules.TICKS.size() >= before + 2);
            assertThat(Schedules.TICKS).doesNotHaveDuplicates();
            assertThat(queue("often").schedules()).singleElement().satisfies(schedule -> {
                assertThat(schedule.recurrence()).isEqualTo(Recurrence.every(Duration.ofSeconds(1)));
                assertThat(schedule.skipsIfUnfinished()).isTrue();
            });
            assertThat(queue("nightly").schedules().get(0).recurrence())
                    .isEqualTo(Recurrence.cron("0 0 3 * * *", ZoneId.of("Europe/Berlin")));
            assertThat(queue("disabled").exists()).isFalse();
        }
    }

    static class Configurable {
        @QuorateScheduled(name = "configurable", cron = "${cron:}", every = "${every:}", attempts = "${attempts:1}")
        void run() {}
    }

    @Test
    void jobsCanBeTurnedOff() {
        queue("configurable").delete().join();
        client(Configurable.class).run("--every=1s", "--quorate.jobs.enabled=false").close();
        assertThat(queue("configurable").exists()).isFalse();
    }

    static class Tuned {
        @QuorateListener(
                queue = "tuned",
                attempts = "20",
                retryAfter = "5s",
                maxBackoff = "10m",
                jitter = "${jitter:0.25}",
                concurrency = "3")
        void listen(String job) {}

        @QuorateScheduled(name = "tuned-ticks", every = "1h", attempts = "9", retryAfter = "2s", maxBackoff = "1m")
        void tick() {}
    }

    @Test
    void annotationsSetTheBackoffAndTheConcurrencyLimit() {
        client(Tuned.class).run().close();
        assertThat(queue("tuned").options().attempts()).isEqualTo(20);
        assertThat(queue("tuned").options().retryAfter()).hasSeconds(5);
        assertThat(queue("tuned").controls().maxBackoff()).hasValue(Duration.ofMinutes(10));
        assertThat(queue("tuned").controls().jitter()).isEqualTo(0.25);
        assertThat(queue("tuned").controls().concurrency()).hasValue(3);
        assertThat(queue("tuned-ticks").options().attempts()).isEqualTo(9);
        assertThat(queue("tuned-ticks").options().retryAfter()).hasSeconds(2);
        assertThat(queue("tuned-ticks").controls().maxBackoff()).hasValue(Duration.ofMinutes(1));
        assertThatThrownBy(() -> client(Tuned.class).run("--jitter=20%"))
                .hasMessageContaining("Tuned.listen")
                .hasMessageContaining("Set jitter to a number from 0 to 1");
    }

    static class OldVersion {
        @QuorateListener(queue = "patient", attempts = "1", skipUndecodableFor = "1h")
        void patient(Mail mail) {}

        @QuorateListener(queue = "impatient", attempts = "1")
        void impatient(Mail mail) {}
    }

    @Test
    void aLoneListenerCanLeaveUndecodableJobsToANewerVersion() {
        try (var app = client(OldVersion.class).run()) {
            JobQueue<String> patient = queue("patient", "{\"to\":[\"ada\"]}", "{\"to\":\"bob\"}");
            JobQueue<String> impatient = queue("impatient", "{\"to\":[\"ada\"]}");
            until(() -> patient.stats().completed() == 1 && impatient.stats().dead() == 1);
            assertThat(patient.stats().dead()).isZero();
            assertThat(patient.stats().jobs()).isOne();
        }
    }

    static class TwoTypes {
        @QuorateListener(queue = "two-types")
        void one(Mail mail) {}

        @QuorateListener(queue = "two-types")
        void many(List<Mail> mails) {}
    }

    static class OneType extends Generic<List<Mail>> {
        @QuorateListener(queue = "inherited")
        void job(Job<List<Mail>> job) {
            seen.add(job.value());
        }
    }

    @Test
    void listenersOfDifferentTypesOnOneQueueStopTheStart() {
        try (var app = client(OneType.class).run()) {
            queue("inherited", "[{\"to\":\"ada\"}]");
            List<Object> seen = app.getBean(OneType.class).seen;
            until(() -> !seen.isEmpty());
            assertThat(seen).containsExactly(List.of(new Mail("ada")));
        }
        assertThatThrownBy(client(TwoTypes.class)::run)
                .hasMessageContainingAll("both use the queue two-types", "TwoTypes.one", "TwoTypes.many");
    }

    private static void startAs(String application, String prefix, String... arguments) {
        client(Configurable.class)
                .properties("spring.application.name=" + application, "quorate.jobs.schedule-prefix=" + prefix)
                .run(arguments)
                .close();
    }

    /** Two services with the same schedule used to take each other's ticks. */
    @Test
    void aScheduleBelongsToTheFirstApplicationThatStoresIt() {
        JobQueue<String> ticks = queue("owned.configurable");
        // As release 0.6.0 stores it.
        ticks.schedule("owned.configurable", "", Recurrence.every(Duration.ofHours(1))).join();
        startAs("billing", "owned.", "--every=1h");
        startAs("billing", "owned.", "--every=2h");
        assertThatThrownBy(() -> startAs("search", "owned.", "--every=3h", "--attempts=9"))
                .hasStackTraceContaining("belongs to the application billing, not to search")
                .hasStackTraceContaining("quorate.jobs.schedule-prefix");
        assertThat(ticks.schedules().getFirst().recurrence()).isEqualTo(Recurrence.every(Duration.ofHours(2)));
        assertThat(ticks.options().attempts()).isOne();
        startAs("search", "search.", "--every=3h");

        ticks.unschedule("owned.configurable").join();
        startAs("invoicing", "owned.", "--every=2h");
        assertThat(ticks.schedules().getFirst().value()).isEqualTo("invoicing");
    }

    @Test
    void anInstanceLeavesTheTicksOfAnApplicationThatStoredTheScheduleAtTheSameTime(CapturedOutput output) {
        try (var app = client(Configurable.class).run("--quorate.jobs.schedule-prefix=raced.", "--every=1h")) {
            queue("raced.configurable")
                    .schedule("raced.configurable", "search", Recurrence.every(Duration.ofHours(1)))
                    .join();
            until(() -> output.getAll().contains("So this instance no longer runs it"));
            until(() -> Thread.getAllStackTraces().keySet().stream()
                    .noneMatch(thread -> thread.getName().startsWith("quorate-work-raced.")));
            assertThat(queue("raced.configurable").schedules().getFirst().value()).isEqualTo("search");
        }
    }

    static class FailingLate {
        @Autowired
        KvStore store;

        private void failToWrite() {
            store.queue("late-full", Codec.text(), QueueOption.timeout(Duration.ofMillis(100))).put("refused");
        }

        @QuorateListener(queue = "late-write", attempts = "1")
        void listen(String job) {
            failToWrite();
        }

        @QuorateScheduled(name = "late-tick", cron = "0 0 3 1 1 *")
        void tick() {
            failToWrite();
        }
    }

    @Test
    void aWriteThatAMethodDidNotWaitForFailsItsJob() {
        STORE.queue("late-full", Codec.text(), QueueOption.limit(1)).put("filler").join();
        try (var app = client(FailingLate.class).run()) {
            queue("late-tick").runSchedule("late-tick").join();
            for (JobQueue<String> queue : List.of(queue("late-write", "job"), queue("late-tick"))) {
                until(() -> queue.stats().dead() + queue.stats().completed() == 1);
                assertThat(queue.deadLetters().jobs(null, 1).jobs()).singleElement()
                        .satisfies(letter -> assertThat(letter.value().reason()).contains("is full"));
            }
        }
    }

    static class Mourning {
        final List<Mail> letters = new CopyOnWriteArrayList<>();

        @QuorateListener(queue = "mourned", attempts = "1")
        void fail(Mail mail) throws IOException {
            throw new IOException("No such address.");
        }

        @QuorateListener(deadLettersOf = "mourned", attempts = "7")
        void mourn(DeadLetter<Mail> letter) {
            letters.add(letter.job());
        }
    }

    @Test
    void aListenerCanTakeTheDeadLettersOfAQueue() {
        JobQueue<String> queue = queue("mourned", "{\"to\":\"ada\"}");
        try (var app = client(Mourning.class).run()) {
            List<Mail> letters = app.getBean(Mourning.class).letters;
            until(() -> letters.equals(List.of(new Mail("ada"))) && queue.stats().dead() == 0);
            assertThat(queue.deadLetters().options().attempts()).isEqualTo(7);
        }
    }

    static class ReturningAFuture {
        @QuorateListener(queue = "never")
        CompletableFuture<Void> run(String job) {
            return new CompletableFuture<>();
        }
    }

    static class Asynchronous {
        @Async
        @QuorateListener(queue = "never")
        void run(String job) {}
    }

    static class Clashing {
        @QuorateListener(queue = "configurable")
        void run(String job) {}
    }

    @Test
    void mistakesStopTheStartAndNameTheMethod() {
        Map.of(
                        "--cron=", "Set either cron or every",
                        "--every=10ms", "one second or more",
                        "--cron=tomorrow", "tomorrow",
                        "--every=1s --attempts=0", "Set attempts to a positive number")
                .forEach((arguments, message) -> assertThatThrownBy(
                                () -> client(Configurable.class).run(arguments.split(" ")))
                        .hasStackTraceContaining("Configurable.run")
                        .hasStackTraceContaining(message));
        assertThatThrownBy(client(Slow.class)::run).hasMessageContaining("Define the property in ${slow}");
        assertThatThrownBy(client(Asynchronous.class)::run).hasMessageContaining("not be @Async");
        assertThatThrownBy(client(ReturningAFuture.class)::run).hasMessageContaining("must return void");
        assertThatThrownBy(() -> client(Configurable.class, Clashing.class).run("--every=1s"))
                .hasMessageContaining("both use the queue configurable");
    }
}
