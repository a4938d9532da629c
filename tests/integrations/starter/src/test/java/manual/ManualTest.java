package manual;

import static app.Apps.until;
import static org.assertj.core.api.Assertions.assertThat;

import app.Apps;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.LockProvider;
import org.junit.jupiter.api.Test;
import quorate.java.Codec;
import quorate.java.KvStore;

/** Runs the classes on the manual's pages about Spring and ShedLock, which run.sh copies into this package. */
@SuppressWarnings("auxiliaryclass") // the manual's classes share one generated file
class ManualTest {
    @Test
    void theClassesOfTheManualWork() throws Exception {
        try (var app = Apps.unconfigured(
                        Apps.Everything.class, Reports.class, Mailer.class, Accounts.class, Cleanup.class)
                .run("--quorate.embedded.enabled=true", "--reports.cron=* * * * * *")) {
            KvStore store = app.getBean(KvStore.class);
            app.getBean(Mailer.class).welcome("ada@example.com");
            until(() -> store.queue("mail", Codec.bytes()).stats().completed() == 1);
            until(() -> store.queue("nightly-report", Codec.bytes()).stats().completed() > 0);
            app.getBean(Accounts.class).close("7");

            app.getBean(Cleanup.class).deleteExpiredCarts();
            assertThat(store.ttl("shedlock/delete-expired-carts").join().orElseThrow().permanent()).isFalse();
            Duration hour = Duration.ofHours(1);
            var again = new LockConfiguration(Instant.now(), "delete-expired-carts", hour, Duration.ZERO);
            assertThat(app.getBean(LockProvider.class).lock(again)).isEmpty();
        }
    }
}
