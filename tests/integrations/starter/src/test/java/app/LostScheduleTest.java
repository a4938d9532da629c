package app;

import static app.Apps.STORE;
import static app.Apps.client;
import static app.Apps.server;
import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;

import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.concurrent.atomic.AtomicInteger;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.io.TempDir;
import org.springframework.boot.test.system.CapturedOutput;
import org.springframework.boot.test.system.OutputCaptureExtension;
import quorate.java.Backup;
import quorate.java.Codec;
import quorate.java.JobQueue;
import quorate.java.KvStore;
import quorate.java.Recurrence;
import quorate.spring.QuorateScheduled;

/** Schedules that vanish or change under a running service. */
@ExtendWith(OutputCaptureExtension.class)
class LostScheduleTest {
    private static final Recurrence DAILY = Recurrence.every(Duration.ofDays(1));

    static class Service {
        final AtomicInteger ticks = new AtomicInteger();

        @QuorateScheduled(name = "lost", every = "1s", attempts = "7")
        void lost() {
            ticks.incrementAndGet();
        }

        @QuorateScheduled(name = "removed", every = "1h")
        void removed() {}

        @QuorateScheduled(name = "replaced", every = "1h")
        void replaced() {}
    }

    private static JobQueue<String> queue(KvStore store, String name) {
        return store.queue(name, Codec.text());
    }

    private static long warnings(CapturedOutput output, String name, String problem) {
        String pattern = ".*WARN.*The schedule " + name + " of .*" + problem + ".*estart.*";
        return output.getAll().lines().filter(line -> line.matches(pattern)).count();
    }

    @Test
    void deliberateChangesAreReportedAndKept(CapturedOutput output) {
        try (var app = client(Service.class).run()) {
            queue(STORE, "replaced").schedule("replaced", "", DAILY).join();
            queue(STORE, "removed").delete().join();
            until(() -> warnings(output, "removed", "is missing") >= 2 && warnings(output, "replaced", "PT24H") >= 1);
            assertThat(queue(STORE, "removed").schedules()).isEmpty();
            assertThat(queue(STORE, "replaced").schedules().get(0).recurrence()).isEqualTo(DAILY);
            assertThat(output).doesNotContain("The schedule lost");
        } finally {
            queue(STORE, "lost").delete().join();
        }
    }

    @Test
    void aScheduleThatARestoreLostIsStoredAgain(@TempDir Path files, CapturedOutput output) throws IOException {
        try (KvStore first = server(files.resolve("first")).open()) {
            queue(first, "replaced").schedule("replaced", "", DAILY).join();
            first.cluster().backup(files.resolve("backup"));
            Backup.restore(files.resolve("backup"), files.resolve("second"));
            String address = first.cluster().clientAddress().orElseThrow();
            try (var app = client(Service.class).run("--quorate.servers=" + address, "--quorate.rejoin=true")) {
                queue(first, "removed").delete().join();
                until(() -> warnings(output, "removed", "is missing") >= 1);
                first.close();
                try (KvStore second = server(files.resolve("second")).clients(address).open()) {
                    until(() -> !queue(second, "lost").schedules().isEmpty());
                    AtomicInteger ticks = app.getBean(Service.class).ticks;
                    int before = ticks.get();
                    until(() -> ticks.get() > before && warnings(output, "replaced", "PT24H") >= 1);
                    assertThat(queue(second, "lost").options().attempts()).isEqualTo(7);
                    assertThat(queue(second, "removed").schedules()).isEmpty();
                    assertThat(queue(second, "replaced").schedules().get(0).recurrence()).isEqualTo(DAILY);
                    app.close();
                }
            }
        }
    }
}
