package milena.testing;

import java.time.Duration;
import java.util.Optional;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;
import org.junit.platform.commons.support.AnnotationSupport;

/** Implements {@link EmbeddedMilena}. JUnit stops a cluster after the callbacks of all other extensions. */
final class MilenaExtension
        implements TestInstancePreConstructCallback, BeforeAllCallback, BeforeEachCallback, ParameterResolver {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(MilenaExtension.class);

    /** With one instance for all tests, Spring loads its context before the callback {@code beforeAll}. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        cluster(context);
    }

    @Override
    public void beforeAll(ExtensionContext context) {
        cluster(context);
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        cluster(context);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        return parameter.getParameter().getType() == MilenaCluster.class;
    }

    @Override
    public MilenaCluster resolveParameter(ParameterContext parameter, ExtensionContext context) {
        return cluster(context).orElseThrow();
    }

    /** Returns the cluster of the nearest annotated method or class, and starts it if necessary. */
    private static Optional<MilenaCluster> cluster(ExtensionContext context) {
        Optional<EmbeddedMilena> settings = AnnotationSupport.findAnnotation(context.getElement(), EmbeddedMilena.class);
        if (settings.isEmpty()) {
            return context.getParent().flatMap(MilenaExtension::cluster);
        }
        return Optional.of(context.getStore(NAMESPACE)
                .getOrComputeIfAbsent(context.getUniqueId(), id -> Running.start(settings.get()), Running.class)
                .cluster);
    }

    /** JUnit closes it through one of the two interfaces, depending on its version. */
    private record Running(MilenaCluster cluster, String property, String previousValue)
            implements ExtensionContext.Store.CloseableResource, AutoCloseable {
        static Running start(EmbeddedMilena settings) {
            MilenaCluster.Builder builder = MilenaCluster.builder().nodes(settings.nodes()).port(settings.port());
            for (String topic : settings.topics()) {
                builder.topic(topic);
            }
            for (String override : settings.overrides()) {
                String[] parts = override.split("=", 2);
                builder.override(parts[0], parts.length == 2 ? parts[1] : null);
            }
            MilenaCluster cluster = builder.timeout(Duration.ofSeconds(settings.timeoutSeconds())).start();
            String property = settings.bootstrapServersProperty();
            String previous = property.isEmpty() ? null : System.setProperty(property, cluster.bootstrapServers());
            return new Running(cluster, property, previous);
        }

        @Override
        public void close() {
            if (previousValue != null) {
                System.setProperty(property, previousValue);
            } else if (!property.isEmpty()) {
                System.clearProperty(property);
            }
            cluster.close();
        }
    }
}
