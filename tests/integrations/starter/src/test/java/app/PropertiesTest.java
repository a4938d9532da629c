package app;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;
import static org.awaitility.Awaitility.await;
import static org.junit.jupiter.api.Assertions.assertAll;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.concurrent.Callable;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.function.Executable;
import org.junit.jupiter.api.io.TempDir;

/**
 * Every property changes what an application does, and a boolean does so in each spelling that Spring accepts. Binding
 * is not enough: {@code quorate.jobs.enabled=0} was bound as false while the jobs ran.
 */
class PropertiesTest {
    private static final List<String> FALSE = List.of("false", "OFF", "no", "0");
    private static final List<String> TRUE = List.of("true", "ON", "yes", "1");

    /** The values with which {@code effect} must be absent, and those with which it must show. */
    private record Row(List<String> without, List<String> with, Effects.Effect effect) {}

    @TempDir
    Path files;

    private static Row flag(Effects.Effect effect) {
        return new Row(FALSE, TRUE, effect);
    }

    private static Row value(Object without, Object with, Effects.Effect effect) {
        return new Row(List.of(without.toString()), List.of(with.toString()), effect);
    }

    private Map<String, Row> rows() throws IOException {
        Path token = Files.writeString(files.resolve("token"), Effects.SECRET);
        Path data = files.resolve("embedded");
        Map<String, Row> rows = new TreeMap<>();
        rows.put("quorate.enabled", flag(Effects::hasStore));
        rows.put("quorate.servers", value("", Apps.CLUSTER.clientAddresses().get(0), Effects::findsACluster));
        rows.put("quorate.token", value("", Effects.SECRET, Effects::isAdmitted));
        rows.put("quorate.token-file", value("", token, Effects::isAdmitted));
        rows.put("quorate.ca", value("", files.resolve("quorate.ca/ca.pem"), Effects::connectsWithTls));
        rows.put("quorate.insecure", flag(Effects::connectsInPlainText));
        rows.put("quorate.name", value("", "ada", Effects::isNamedAda));
        rows.put("quorate.group", value("", "orders", Effects::reachesTheGroupOrders));
        rows.put("quorate.connect-timeout", value("200ms", "321ms", Effects::stopsConnectingAfter321Ms));
        rows.put("quorate.command-timeout", value("1h", "1s", Effects::failsAWriteInAnOutage));
        rows.put("quorate.session-timeout", value("5m", "2s", Effects::losesALockInAnOutage));
        rows.put("quorate.discover-servers", flag(Effects::discoversServers));
        rows.put("quorate.rejoin", flag(Effects::joinsARestoredCluster));
        rows.put("quorate.throw-when-failed", flag(Effects::throwsOnceFailed));
        rows.put("quorate.transaction-consistency", new Row(
                List.of("linearizable", "lease"), List.of("local", "prefer-linearizable"), Effects::readsInAnOutage));
        rows.put("quorate.embedded.enabled", flag(Effects::findsACluster));
        rows.put("quorate.embedded.directory", value("", data, Effects::keepsDataOverARestart));
        rows.put("quorate.jobs.enabled", flag(Effects::storesSchedules));
        rows.put("quorate.jobs.grace-period", value("1h", "0s", Effects::interruptsAJobAtShutdown));
        rows.put("quorate.jobs.keep-alive", flag(Effects::keepsTheJvmRunning));
        rows.put("quorate.jobs.wait-for-runners", flag(Effects::callsRunnersBeforeJobsStart));
        rows.put("quorate.jobs.schedule-prefix", value("", "shop.", Effects::putsShopBeforeSchedules));
        rows.put("quorate.jobs.fail-on-conflicting-listeners", flag(Effects::refusesConflictingListeners));
        rows.put("quorate.locks.prefix", value("", "shop.", Effects::putsShopBeforeLocks));
        rows.put("quorate.locks.grace-period", value("1h", "0s", Effects::abandonsALockAtShutdown));
        rows.put("quorate.shedlock.key-prefix", value("shedlock/", "shop.", Effects::putsShopBeforeShedLocks));
        return rows;
    }

    @Test
    void everyPropertyHasARow() throws IOException {
        Map<String, Row> rows = rows();
        List<Map<String, Object>> properties = Apps.propertyMetadata();
        assertThat(properties).extracting("name").containsExactlyInAnyOrderElementsOf(rows.keySet());
        assertThat(properties)
                .filteredOn(property -> property.get("type").equals(Boolean.class.getName()))
                .isNotEmpty()
                .allSatisfy(property -> assertThat(rows.get(property.get("name").toString()).with()).isEqualTo(TRUE));
    }

    @Test
    void theManualNamesOnlyPropertiesThatHaveARow() throws IOException {
        Pattern assignment = Pattern.compile("(?<!-D)\\b(quorate\\.[a-z.-]+)=");
        Pattern cell = Pattern.compile("`(?:quorate\\.)?(.*?)`");
        List<String> named = new ArrayList<>();
        try (Stream<Path> pages = Files.walk(Path.of(System.getProperty("manual")))) {
            for (Path page : pages.filter(path -> path.toString().matches(".*/spring[^/]*\\.md")).toList()) {
                String text = Files.readString(page);
                assignment.matcher(text).results().forEach(found -> named.add(found.group(1)));
                text.lines()
                        .dropWhile(line -> !line.startsWith("| Property"))
                        .takeWhile(line -> line.startsWith("|"))
                        .skip(2)
                        .flatMap(row -> cell.matcher(row.split("\\|")[1]).results())
                        .forEach(found -> named.add("quorate." + found.group(1)));
            }
        }
        assertThat(named).contains("quorate.jobs.grace-period").isSubsetOf(rows().keySet());
    }

    @Test
    void everyPropertyHasItsEffect() throws IOException {
        assertAll(rows().entrySet().stream().<Executable>map(row -> () -> check(row.getKey(), row.getValue())));
    }

    /** The applications without the effect start first, so they have had their chance once the others show it. */
    private void check(String property, Row row) throws Exception {
        Map<String, Boolean> expected = new LinkedHashMap<>();
        row.without().forEach(value -> expected.put("--" + property + "=" + value, false));
        row.with().forEach(value -> expected.put("--" + property + "=" + value, true));
        try (Effects effects = new Effects(Files.createDirectory(files.resolve(property)))) {
            Map<String, Callable<Boolean>> observers = new LinkedHashMap<>();
            for (String argument : expected.keySet()) {
                observers.put(argument, row.effect().prepare(effects, argument));
            }
            effects.happen();
            await().atMost(Duration.ofMinutes(1)).pollInterval(Duration.ofMillis(20)).untilAsserted(() -> {
                Map<String, Boolean> seen = new LinkedHashMap<>();
                for (var observer : observers.entrySet()) {
                    seen.put(observer.getKey(), observer.getValue().call());
                }
                assertThat(seen).isEqualTo(expected);
            });
        }
    }

    @Test
    void aMisspeltBooleanStopsTheStart() {
        for (String property : List.of("quorate.enabled", "quorate.jobs.enabled")) {
            assertThatThrownBy(() -> Apps.client().run("--" + property + "=flase")).hasStackTraceContaining(property);
        }
    }
}
