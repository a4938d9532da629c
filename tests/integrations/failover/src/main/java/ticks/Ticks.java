package ticks;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import quorate.java.FencedLock;
import quorate.java.Job;
import quorate.java.KvStore;
import quorate.spring.QuorateScheduled;

/** A service without a web server that appends "begin" and "end" lines for each tick to a file, under a lock. */
@SpringBootApplication
public class Ticks {
    private final FencedLock lock;
    private final Path file;

    Ticks(KvStore store, @Value("${ticks.file}") String file) {
        this.lock = store.fencedLock("ticks");
        this.file = Path.of(file);
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Ticks.class, arguments);
    }

    @QuorateScheduled(name = "ticks", cron = "${ticks.cron}")
    void tick(Job<?> job) throws IOException, InterruptedException {
        String run = job.tick().orElseThrow() + " " + lock.lockAndGetFence() + " " + ProcessHandle.current().pid();
        try {
            Files.writeString(file, "begin " + run + "\n", StandardOpenOption.APPEND);
            // Long enough for failures to happen during a run.
            Thread.sleep(700);
            Files.writeString(file, "end " + run + "\n", StandardOpenOption.APPEND);
        } finally {
            lock.unlock();
        }
    }
}
