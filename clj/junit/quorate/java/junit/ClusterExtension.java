package quorate.java.junit;

import java.util.function.Function;
import java.util.function.Supplier;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ExtensionContext.Namespace;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import quorate.java.ServerOptions;
import quorate.java.TestCluster;

/**
 * A JUnit extension that injects a {@link TestCluster} parameter and closes it afterwards, even if tests fail.
 *
 * <p>In a static field or with {@code @ExtendWith} it starts one cluster per class; in an instance field, one per test.
 */
public final class ClusterExtension implements BeforeAllCallback, BeforeEachCallback, ParameterResolver {
    private static final Namespace NAMESPACE = Namespace.create(ClusterExtension.class);

    private final Supplier<TestCluster<?>> start;

    /** JUnit closes this when its context ends. */
    private record Running(TestCluster<?> cluster) implements AutoCloseable {
        @Override
        public void close() {
            cluster.close();
        }
    }

    /** Three key-value stores, for {@code @ExtendWith}. */
    public ClusterExtension() {
        this(3);
    }

    /**
     * Key-value stores.
     *
     * @param servers the cluster size, 1 to 9
     */
    public ClusterExtension(int servers) {
        this.start = () -> TestCluster.start(servers);
    }

    /**
     * Servers with settings of your own, see {@link TestCluster#start(int, Function)}.
     *
     * @param servers the cluster size, 1 to 9
     * @param settings the settings of the server with this name
     * @param <N> the node type
     */
    public <N> ClusterExtension(int servers, Function<String, ServerOptions<N, ?>> settings) {
        this.start = () -> TestCluster.start(servers, settings);
    }

    /** Returns the cluster of {@code context} or an ancestor, starting one if necessary. */
    private Running running(ExtensionContext context) {
        return context.getStore(NAMESPACE).computeIfAbsent(this, _ -> new Running(start.get()), Running.class);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        running(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        running(context);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == TestCluster.class;
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return running(context).cluster();
    }
}
