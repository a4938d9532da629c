package quorate.spring;

import java.time.Duration;
import java.util.List;
import org.springframework.boot.context.properties.ConfigurationProperties;

/**
 * The {@code quorate.*} properties.
 *
 * <p>Spring also binds Quorate's other environment variables under this prefix. {@code QUORATE_TOKEN},
 * {@code QUORATE_TOKEN_FILE} and {@code QUORATE_CA} mean the same here as for the command line. The rest, such as
 * {@code QUORATE_LIBRARY} and {@code QUORATE_SERVER}, match no property and are ignored.
 */
@ConfigurationProperties("quorate")
public class QuorateProperties {
    /** What a transaction that writes nothing does. */
    public enum TransactionConsistency {
        /** Confirms its reads with a quorum, and fails in an outage. */
        LINEARIZABLE,
        /** Confirms its reads while there is a leader, and is answered from the cache in an outage. */
        PREFER_LINEARIZABLE,
        /** Confirms its reads with the leader's lease, and fails in an outage. */
        LEASE,
        /** Reads the cache, which may be stale. */
        LOCAL
    }

    /** Whether to auto-configure Quorate. */
    private boolean enabled = true;

    /** Client ports of the servers, as host:port. Required unless the embedded node is enabled. */
    private List<String> servers = List.of();

    /** Access token. Prefer the environment variable QUORATE_TOKEN to a properties file. */
    private String token;

    /** File that contains the access token. It is read again when the token is rotated. */
    private String tokenFile;

    /** PEM file with the certificate of the cluster's CA. Enables TLS, which is required beyond loopback. */
    private String ca;

    /** Whether to allow servers beyond loopback without TLS. For trusted networks only. */
    private boolean insecure;

    /**
     * Name of this instance as the holder of locks and jobs. Defaults to spring.application.name and a random suffix.
     */
    private String name;

    /** Raft group to connect to, instead of the servers' main store. */
    private String group;

    /** How long startup waits for the cluster. */
    private Duration connectTimeout = Duration.ofMinutes(1);

    /** Timeout of each request, including any failover. */
    private Duration commandTimeout = Duration.ofSeconds(10);

    /** How long the cluster keeps the locks and jobs of an instance that has stopped responding. */
    private Duration sessionTimeout = Duration.ofSeconds(10);

    /** Whether to also fail over to the addresses that the cluster's current servers advertise. */
    private boolean discoverServers = true;

    /** Whether to continue with a cluster that was restored from a backup, instead of failing. */
    private boolean rejoin;

    /** Whether shared data throws once the client has failed permanently, instead of returning cached values. */
    private boolean throwWhenFailed = true;

    /** Consistency of transactions that write nothing. */
    private TransactionConsistency transactionConsistency = TransactionConsistency.LINEARIZABLE;

    private final Embedded embedded = new Embedded();
    private final Jobs jobs = new Jobs();
    private final Locks locks = new Locks();
    private final Shedlock shedlock = new Shedlock();

    /** Creates the defaults. */
    public QuorateProperties() {}

    /** {@return the property {@code quorate.enabled}} */
    public boolean isEnabled() {
        return enabled;
    }

    /**
     * Sets {@code quorate.enabled}.
     *
     * @param enabled the value
     */
    public void setEnabled(boolean enabled) {
        this.enabled = enabled;
    }

    /** {@return the property {@code quorate.servers}} */
    public List<String> getServers() {
        return servers;
    }

    /**
     * Sets {@code quorate.servers}.
     *
     * @param servers the value
     */
    public void setServers(List<String> servers) {
        this.servers = servers;
    }

    /** {@return the property {@code quorate.token}} */
    public String getToken() {
        return token;
    }

    /**
     * Sets {@code quorate.token}.
     *
     * @param token the value
     */
    public void setToken(String token) {
        this.token = token;
    }

    /** {@return the property {@code quorate.token-file}} */
    public String getTokenFile() {
        return tokenFile;
    }

    /**
     * Sets {@code quorate.token-file}.
     *
     * @param tokenFile the value
     */
    public void setTokenFile(String tokenFile) {
        this.tokenFile = tokenFile;
    }

    /** {@return the property {@code quorate.ca}} */
    public String getCa() {
        return ca;
    }

    /**
     * Sets {@code quorate.ca}.
     *
     * @param ca the value
     */
    public void setCa(String ca) {
        this.ca = ca;
    }

    /** {@return the property {@code quorate.insecure}} */
    public boolean isInsecure() {
        return insecure;
    }

    /**
     * Sets {@code quorate.insecure}.
     *
     * @param insecure the value
     */
    public void setInsecure(boolean insecure) {
        this.insecure = insecure;
    }

    /** {@return the property {@code quorate.name}} */
    public String getName() {
        return name;
    }

    /**
     * Sets {@code quorate.name}.
     *
     * @param name the value
     */
    public void setName(String name) {
        this.name = name;
    }

    /** {@return the property {@code quorate.group}} */
    public String getGroup() {
        return group;
    }

    /**
     * Sets {@code quorate.group}.
     *
     * @param group the value
     */
    public void setGroup(String group) {
        this.group = group;
    }

    /** {@return the property {@code quorate.connect-timeout}} */
    public Duration getConnectTimeout() {
        return connectTimeout;
    }

    /**
     * Sets {@code quorate.connect-timeout}.
     *
     * @param connectTimeout the value
     */
    public void setConnectTimeout(Duration connectTimeout) {
        this.connectTimeout = connectTimeout;
    }

    /** {@return the property {@code quorate.command-timeout}} */
    public Duration getCommandTimeout() {
        return commandTimeout;
    }

    /**
     * Sets {@code quorate.command-timeout}.
     *
     * @param commandTimeout the value
     */
    public void setCommandTimeout(Duration commandTimeout) {
        this.commandTimeout = commandTimeout;
    }

    /** {@return the property {@code quorate.session-timeout}} */
    public Duration getSessionTimeout() {
        return sessionTimeout;
    }

    /**
     * Sets {@code quorate.session-timeout}.
     *
     * @param sessionTimeout the value
     */
    public void setSessionTimeout(Duration sessionTimeout) {
        this.sessionTimeout = sessionTimeout;
    }

    /** {@return the property {@code quorate.discover-servers}} */
    public boolean isDiscoverServers() {
        return discoverServers;
    }

    /**
     * Sets {@code quorate.discover-servers}.
     *
     * @param discoverServers the value
     */
    public void setDiscoverServers(boolean discoverServers) {
        this.discoverServers = discoverServers;
    }

    /** {@return the property {@code quorate.rejoin}} */
    public boolean isRejoin() {
        return rejoin;
    }

    /**
     * Sets {@code quorate.rejoin}.
     *
     * @param rejoin the value
     */
    public void setRejoin(boolean rejoin) {
        this.rejoin = rejoin;
    }

    /** {@return the property {@code quorate.throw-when-failed}} */
    public boolean isThrowWhenFailed() {
        return throwWhenFailed;
    }

    /**
     * Sets {@code quorate.throw-when-failed}.
     *
     * @param throwWhenFailed the value
     */
    public void setThrowWhenFailed(boolean throwWhenFailed) {
        this.throwWhenFailed = throwWhenFailed;
    }

    /** {@return the property {@code quorate.transaction-consistency}} */
    public TransactionConsistency getTransactionConsistency() {
        return transactionConsistency;
    }

    /**
     * Sets {@code quorate.transaction-consistency}.
     *
     * @param transactionConsistency the value
     */
    public void setTransactionConsistency(TransactionConsistency transactionConsistency) {
        this.transactionConsistency = transactionConsistency;
    }

    /** {@return the properties under {@code quorate.embedded}} */
    public Embedded getEmbedded() {
        return embedded;
    }

    /** {@return the properties under {@code quorate.jobs}} */
    public Jobs getJobs() {
        return jobs;
    }

    /** {@return the properties under {@code quorate.locks}} */
    public Locks getLocks() {
        return locks;
    }

    /** {@return the properties under {@code quorate.shedlock}} */
    public Shedlock getShedlock() {
        return shedlock;
    }

    /** A single node inside the application, for development and tests. */
    public static class Embedded {
        /** Whether to run a single node in this process. It shares nothing with other instances. */
        private boolean enabled;

        /** Data directory. Defaults to a temporary one that is deleted at shutdown. */
        private String directory;

        /** Creates the defaults. */
        public Embedded() {}

        /** {@return the property {@code quorate.embedded.enabled}} */
        public boolean isEnabled() {
            return enabled;
        }

        /**
         * Sets {@code quorate.embedded.enabled}.
         *
         * @param enabled the value
         */
        public void setEnabled(boolean enabled) {
            this.enabled = enabled;
        }

        /** {@return the property {@code quorate.embedded.directory}} */
        public String getDirectory() {
            return directory;
        }

        /**
         * Sets {@code quorate.embedded.directory}.
         *
         * @param directory the value
         */
        public void setDirectory(String directory) {
            this.directory = directory;
        }
    }

    /** The workers of {@link QuorateListener} and {@link QuorateScheduled} methods. */
    public static class Jobs {
        /** Whether this instance runs annotated job handlers and schedules. */
        private boolean enabled = true;

        /**
         * How long shutdown waits for running jobs before it interrupts and requeues them. Keep it below
         * spring.lifecycle.timeout-per-shutdown-phase.
         */
        private Duration gracePeriod = Duration.ofSeconds(20);

        /** Whether workers keep the JVM running, as a web server does. */
        private boolean keepAlive = true;

        /** Whether jobs start only after the application's runners have returned, instead of before they are called. */
        private boolean waitForRunners = true;

        /** Prefix of the names of schedules and their queues. Give each service that shares a cluster its own. */
        private String schedulePrefix = "";

        /** Whether startup fails, instead of warning, if two listeners of one queue take different types. */
        private boolean failOnConflictingListeners = true;

        /** Creates the defaults. */
        public Jobs() {}

        /** {@return the property {@code quorate.jobs.enabled}} */
        public boolean isEnabled() {
            return enabled;
        }

        /**
         * Sets {@code quorate.jobs.enabled}.
         *
         * @param enabled the value
         */
        public void setEnabled(boolean enabled) {
            this.enabled = enabled;
        }

        /** {@return the property {@code quorate.jobs.grace-period}} */
        public Duration getGracePeriod() {
            return gracePeriod;
        }

        /**
         * Sets {@code quorate.jobs.grace-period}.
         *
         * @param gracePeriod the value
         */
        public void setGracePeriod(Duration gracePeriod) {
            this.gracePeriod = gracePeriod;
        }

        /** {@return the property {@code quorate.jobs.keep-alive}} */
        public boolean isKeepAlive() {
            return keepAlive;
        }

        /**
         * Sets {@code quorate.jobs.keep-alive}.
         *
         * @param keepAlive the value
         */
        public void setKeepAlive(boolean keepAlive) {
            this.keepAlive = keepAlive;
        }

        /** {@return the property {@code quorate.jobs.wait-for-runners}} */
        public boolean isWaitForRunners() {
            return waitForRunners;
        }

        /**
         * Sets {@code quorate.jobs.wait-for-runners}.
         *
         * @param waitForRunners the value
         */
        public void setWaitForRunners(boolean waitForRunners) {
            this.waitForRunners = waitForRunners;
        }

        /** {@return the property {@code quorate.jobs.schedule-prefix}} */
        public String getSchedulePrefix() {
            return schedulePrefix;
        }

        /**
         * Sets {@code quorate.jobs.schedule-prefix}.
         *
         * @param schedulePrefix the value
         */
        public void setSchedulePrefix(String schedulePrefix) {
            this.schedulePrefix = schedulePrefix;
        }

        /** {@return the property {@code quorate.jobs.fail-on-conflicting-listeners}} */
        public boolean isFailOnConflictingListeners() {
            return failOnConflictingListeners;
        }

        /**
         * Sets {@code quorate.jobs.fail-on-conflicting-listeners}.
         *
         * @param failOnConflictingListeners the value
         */
        public void setFailOnConflictingListeners(boolean failOnConflictingListeners) {
            this.failOnConflictingListeners = failOnConflictingListeners;
        }
    }

    /** The lock registry for Spring Integration. */
    public static class Locks {
        /** Prefix of the names of the LockRegistry's locks. */
        private String prefix = "";

        /** How long shutdown waits for held locks of the LockRegistry, and for those of ShedLock. */
        private Duration gracePeriod = Duration.ofSeconds(5);

        /** Creates the defaults. */
        public Locks() {}

        /** {@return the property {@code quorate.locks.prefix}} */
        public String getPrefix() {
            return prefix;
        }

        /**
         * Sets {@code quorate.locks.prefix}.
         *
         * @param prefix the value
         */
        public void setPrefix(String prefix) {
            this.prefix = prefix;
        }

        /** {@return the property {@code quorate.locks.grace-period}} */
        public Duration getGracePeriod() {
            return gracePeriod;
        }

        /**
         * Sets {@code quorate.locks.grace-period}.
         *
         * @param gracePeriod the value
         */
        public void setGracePeriod(Duration gracePeriod) {
            this.gracePeriod = gracePeriod;
        }
    }

    /** The lock provider for ShedLock. */
    public static class Shedlock {
        /** Prefix of the keys of ShedLock's locks. */
        private String keyPrefix = "shedlock/";

        /** Creates the defaults. */
        public Shedlock() {}

        /** {@return the property {@code quorate.shedlock.key-prefix}} */
        public String getKeyPrefix() {
            return keyPrefix;
        }

        /**
         * Sets {@code quorate.shedlock.key-prefix}.
         *
         * @param keyPrefix the value
         */
        public void setKeyPrefix(String keyPrefix) {
            this.keyPrefix = keyPrefix;
        }
    }
}
