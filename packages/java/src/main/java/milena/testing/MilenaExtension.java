package milena.testing;

import java.util.Arrays;
import java.util.function.UnaryOperator;
import java.util.stream.Stream;
import org.junit.jupiter.api.extension.BeforeAllCallback;
import org.junit.jupiter.api.extension.BeforeEachCallback;
import org.junit.jupiter.api.extension.ExtendWith;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.LifecycleMethodExecutionExceptionHandler;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.jupiter.api.extension.ParameterResolver;
import org.junit.jupiter.api.extension.TestExecutionExceptionHandler;
import org.junit.jupiter.api.extension.TestInstanceFactoryContext;
import org.junit.jupiter.api.extension.TestInstancePreConstructCallback;
import org.junit.platform.commons.support.AnnotationSupport;
import org.opentest4j.TestAbortedException;

/** Implements {@link EmbeddedMilena}. JUnit stops a cluster after the callbacks of all other extensions. */
final class MilenaExtension implements TestInstancePreConstructCallback, BeforeAllCallback, BeforeEachCallback,
        ParameterResolver, TestExecutionExceptionHandler, LifecycleMethodExecutionExceptionHandler {
    private static final ExtensionContext.Namespace NAMESPACE = ExtensionContext.Namespace.create(MilenaExtension.class);
    private static final String SPRING_EXTENSION = "org.springframework.test.context.junit.jupiter.SpringExtension";

    /** With one instance for all tests, the constructor runs before the callback {@code beforeAll}. */
    @Override
    public void preConstructTestInstance(TestInstanceFactoryContext factory, ExtensionContext context) {
        beforeAll(context);
    }

    /** Spring's context is not loaded yet, because it may depend on the test's {@code @BeforeAll} methods. */
    @Override
    public void beforeAll(ExtensionContext context) {
        if (annotated(context) != null && !usesSpring(context)) {
            cluster(context);
        }
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        cluster(context);
    }

    @Override
    public boolean supportsParameter(ParameterContext parameter, ExtensionContext context) {
        Class<?> type = parameter.getParameter().getType();
        boolean isBroker = type.isInterface() && type.getName().equals(AnnotatedCluster.SPRING_BROKER);
        if (type != MilenaCluster.class && !isBroker) {
            return false;
        }
        return !usesSpring(context) || !SpringContexts.autowires(parameter, context);
    }

    @Override
    public Object resolveParameter(ParameterContext parameter, ExtensionContext context) {
        AnnotatedCluster running = cluster(context);
        return parameter.getParameter().getType() == MilenaCluster.class ? running.cluster : running.springBroker;
    }

    @Override
    public void handleTestExecutionException(ExtensionContext context, Throwable failure) throws Throwable {
        AnnotatedCluster running = context.getStore(NAMESPACE).get(Use.class) instanceof Use use ? use.running : null;
        if (running != null && !(failure instanceof TestAbortedException)) {
            try {
                System.err.println(running.cluster.log());
            } catch (MilenaException error) {
                System.err.println("Milena's log is not available: " + error.getMessage());
            }
        }
        throw failure;
    }

    @Override
    public void handleBeforeAllMethodExecutionException(ExtensionContext context, Throwable failure) throws Throwable {
        handleTestExecutionException(context, failure);
    }

    @Override
    public void handleBeforeEachMethodExecutionException(ExtensionContext context, Throwable failure) throws Throwable {
        handleTestExecutionException(context, failure);
    }

    @Override
    public void handleAfterEachMethodExecutionException(ExtensionContext context, Throwable failure) throws Throwable {
        handleTestExecutionException(context, failure);
    }

    /** Returns the cluster of the nearest annotated method or class, and starts it if necessary. */
    private static AnnotatedCluster cluster(ExtensionContext context) {
        ExtensionContext owner = annotated(context);
        ExtensionContext.Store store = owner.getStore(NAMESPACE);
        AnnotatedCluster running;
        if (owner.getTestMethod().isEmpty() && usesSpring(context)) {
            running = SpringContexts.cluster(context);
            running.publish();
            // The cluster outlives the class, but other classes must not see its system properties.
            store.put(running, new Resource(running, running::withdraw));
        } else {
            running = store.getOrComputeIfAbsent(owner.getUniqueId(), id -> start(owner), Resource.class).running;
        }
        context.getStore(NAMESPACE).put(Use.class, new Use(running));
        return running;
    }

    private static Resource start(ExtensionContext owner) {
        EmbeddedMilena settings = AnnotationSupport.findAnnotation(owner.getElement(), EmbeddedMilena.class).orElseThrow();
        var running = new AnnotatedCluster(settings, UnaryOperator.identity());
        return new Resource(running, running::close);
    }

    private static ExtensionContext annotated(ExtensionContext context) {
        return withParents(context)
                .filter(it -> AnnotationSupport.isAnnotated(it.getElement(), EmbeddedMilena.class))
                .findFirst()
                .orElse(null);
    }

    /** Compares names, because a test need not have Spring's classes. */
    private static boolean usesSpring(ExtensionContext context) {
        return withParents(context)
                .flatMap(it -> AnnotationSupport.findRepeatableAnnotations(it.getElement(), ExtendWith.class).stream())
                .flatMap(extensions -> Arrays.stream(extensions.value()))
                .anyMatch(extension -> extension.getName().equals(SPRING_EXTENSION));
    }

    private static Stream<ExtensionContext> withParents(ExtensionContext context) {
        return Stream.iterate(context, it -> it != null, it -> it.getParent().orElse(null));
    }

    /** The cluster whose log a failure shows. JUnit would close a cluster that is stored without this wrapper. */
    private record Use(AnnotatedCluster running) {}

    /** JUnit closes it through one of the two interfaces, depending on its version. */
    private record Resource(AnnotatedCluster running, Runnable release)
            implements ExtensionContext.Store.CloseableResource, AutoCloseable {
        @Override
        public void close() {
            release.run();
        }
    }
}
