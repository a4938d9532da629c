package quorate.spring;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import org.apache.commons.logging.Log;
import org.apache.commons.logging.LogFactory;
import org.springframework.beans.factory.DisposableBean;
import org.springframework.util.FileSystemUtils;
import org.springframework.util.ResourceUtils;
import org.springframework.util.StringUtils;
import quorate.java.ClientOptions;
import quorate.java.KvStore;
import quorate.java.Quorate;

/** Opens the store that the properties describe. Spring destroys it after the store, which depends on it. */
final class StoreFactory implements DisposableBean {
    private static final Log LOG = LogFactory.getLog(StoreFactory.class);

    private final QuorateProperties properties;
    private final String applicationName;
    private Path temporaryDirectory;

    StoreFactory(QuorateProperties properties, String applicationName) {
        this.properties = properties;
        this.applicationName = applicationName;
    }

    KvStore open(List<QuorateClientCustomizer> customizers) throws IOException {
        List<String> servers = properties.getServers().stream().filter(StringUtils::hasText).toList();
        boolean embedded = properties.getEmbedded().isEnabled();
        // Guessing would let a production service run alone, or a test write to a real cluster.
        if (embedded && !servers.isEmpty()) {
            throw new SetupException(
                    "Both quorate.servers and quorate.embedded.enabled are set.",
                    "Turn off the embedded node, or set quorate.servers to an empty value.");
        }
        if (!embedded && servers.isEmpty()) {
            throw new SetupException(
                    "The property quorate.servers is not set.",
                    "Set it, or QUORATE_SERVERS, to the servers' client ports, such as localhost:23000."
                            + " For development and tests, set quorate.embedded.enabled=true instead.");
        }
        return embedded ? embed() : connect(servers, customizers);
    }

    private KvStore connect(List<String> servers, List<QuorateClientCustomizer> customizers) throws IOException {
        // Checked before they are logged, because a URL may contain a password.
        if (servers.stream().anyMatch(server -> server.contains("/") || server.contains("@"))) {
            throw new SetupException(
                    "The property quorate.servers contains a URL.",
                    "Use host:port with each server's client port, not its HTTP port.");
        }
        ClientOptions client = Quorate.connect(servers.toArray(String[]::new))
                .name(StringUtils.hasText(properties.getName()) ? properties.getName() : generatedName())
                .connectTimeout(properties.getConnectTimeout())
                .set("default-command-timeout", properties.getCommandTimeout().toMillis())
                .set("session-ms", properties.getSessionTimeout().toMillis())
                .set("transaction-consistency", consistency())
                .set("discover?", properties.isDiscoverServers())
                .set("rejoin?", properties.isRejoin())
                .set("throw-when-failed?", properties.isThrowWhenFailed())
                .set("insecure", properties.isInsecure());
        if (StringUtils.hasText(properties.getGroup())) {
            client.group(properties.getGroup());
        }
        secure(client);
        customizers.forEach(customizer -> customizer.customize(client));
        LOG.info("Connecting to Quorate at " + String.join(", ", servers));
        return client.open();
    }

    private void secure(ClientOptions client) throws IOException {
        boolean hasToken = StringUtils.hasText(properties.getToken());
        boolean hasTokenFile = StringUtils.hasText(properties.getTokenFile());
        if (hasToken && hasTokenFile) {
            throw new SetupException(
                    "Both quorate.token and quorate.token-file are set.",
                    "Remove one. They may come from the environment variables QUORATE_TOKEN and QUORATE_TOKEN_FILE.");
        }
        if (hasToken) {
            client.token(properties.getToken().strip());
        }
        if (hasTokenFile) {
            client.tokenFile(path(properties.getTokenFile()));
        }
        if (StringUtils.hasText(properties.getCa())) {
            client.trust(path(properties.getCa()));
        }
    }

    private KvStore embed() throws IOException {
        String configured = properties.getEmbedded().getDirectory();
        if (!StringUtils.hasText(configured)) {
            temporaryDirectory = Files.createTempDirectory("quorate-");
        }
        Path directory = temporaryDirectory == null ? path(configured) : temporaryDirectory;
        LOG.warn("Quorate runs as an embedded single node in " + directory + ", for development and tests."
                + " Its data, locks and jobs are not shared with other instances.");
        return Quorate.kv("embedded")
                .directory(directory)
                .set("default-command-timeout", properties.getCommandTimeout().toMillis())
                .set("transaction-consistency", consistency())
                .waitForCluster(properties.getConnectTimeout())
                .open();
    }

    private String generatedName() {
        String safe = applicationName.replaceAll("[^A-Za-z0-9._-]", "-");
        return safe.substring(0, Math.min(safe.length(), 48)) + "-" + UUID.randomUUID().toString().substring(24);
    }

    private String consistency() {
        return ":" + properties.getTransactionConsistency().name().toLowerCase(Locale.ROOT).replace('_', '-');
    }

    private static Path path(String location) throws IOException {
        return ResourceUtils.getFile(location).toPath();
    }

    @Override
    public void destroy() throws IOException {
        if (temporaryDirectory != null) {
            FileSystemUtils.deleteRecursively(temporaryDirectory);
        }
    }
}
