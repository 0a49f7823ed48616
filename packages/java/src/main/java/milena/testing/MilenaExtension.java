package milena.testing;

import java.util.Arrays;
import java.util.List;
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
        if (annotated(context) != null && !scope(context).needsContext) {
            enter(context);
        }
    }

    @Override
    public void beforeEach(ExtensionContext context) {
        enter(context);
    }

    /** Starts the cluster if necessary, and makes it the current one until this class or method ends. */
    private static void enter(ExtensionContext context) {
        Object broker = cluster(context).springBroker;
        // With parallel tests, another thread can enter a class's context, and that thread does not close it.
        var key = List.of(context.getUniqueId(), Thread.currentThread());
        context.getStore(NAMESPACE).computeIfAbsent(key, _ -> SpringKafkaCondition.publish(broker));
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
        AnnotatedCluster running = scope(context).latest().orElse(null);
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
        ClusterScope scope = scope(context);
        if (sharesWithSpring(context) && (scope.needsContext || context.getTestMethod().isPresent())) {
            return SpringContexts.cluster(context).map(scope::use).orElseGet(scope::cluster);
        }
        return scope.cluster();
    }

    private static ClusterScope scope(ExtensionContext context) {
        ExtensionContext owner = annotated(context);
        ClusterScope scope =
                owner.getStore(NAMESPACE).computeIfAbsent(owner.getUniqueId(), id -> open(owner), ClusterScope.class);
        if (sharesWithSpring(context)) {
            scope.addSpringTest(context.getRequiredTestClass());
        }
        return scope;
    }

    private static ClusterScope open(ExtensionContext owner) {
        if (sharesWithSpring(owner)) {
            return SpringContexts.open(owner.getRequiredTestClass());
        }
        EmbeddedMilena settings = AnnotationSupport.findAnnotation(owner.getElement(), EmbeddedMilena.class).orElseThrow();
        return new ClusterScope(settings, false, true);
    }

    /** An annotated method has a cluster of its own. */
    private static boolean sharesWithSpring(ExtensionContext context) {
        return annotated(context).getTestMethod().isEmpty() && usesSpring(context);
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
}
