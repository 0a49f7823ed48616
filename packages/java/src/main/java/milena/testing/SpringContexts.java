package milena.testing;

import java.util.Arrays;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.UnaryOperator;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.junit.platform.commons.support.AnnotationSupport;
import org.junit.platform.commons.support.HierarchyTraversalMode;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContext;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.TestContextManager;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/** Ties a cluster to a test's Spring context. Only tests with Spring load this class, which spring.factories names. */
final class SpringContexts implements ContextCustomizerFactory {
    private static final String BEAN = "embeddedMilena";
    private static final String EMBEDDED_KAFKA = "org.springframework.kafka.test.context.EmbeddedKafka";

    /** Begins a class with the cluster of its cached context, if there is one. It loads no context. */
    static ClusterScope open(Class<?> test) {
        EmbeddedMilena settings = TestContextAnnotationUtils.findMergedAnnotation(test, EmbeddedMilena.class);
        boolean needsContext = AnnotatedCluster.hasPlaceholders(settings);
        var scope = new ClusterScope(settings, needsContext, !needsContext && mayStoreCluster(test));
        TestContext cache = new TestContextManager(test).getTestContext();
        if (cache.hasApplicationContext() && discardsCachedContext(test)) {
            close(test);
        } else if (cache.hasApplicationContext()) {
            clusterIn(cache.getApplicationContext()).ifPresent(scope::use);
        }
        return scope;
    }

    /** What a class has set up or stored must survive a {@code @DirtiesContext} between its tests. */
    private static boolean mayStoreCluster(Class<?> test) {
        var setups = AnnotationSupport.findAnnotatedMethods(test, BeforeAll.class, HierarchyTraversalMode.TOP_DOWN);
        var parameters = Arrays.stream(test.getDeclaredConstructors()).flatMap(it -> Arrays.stream(it.getParameterTypes()));
        return !setups.isEmpty() || parameters.anyMatch(MilenaCluster.class::equals);
    }

    /** Spring's callback for this may run after ours. */
    private static boolean discardsCachedContext(Class<?> test) {
        DirtiesContext dirties = TestContextAnnotationUtils.findMergedAnnotation(test, DirtiesContext.class);
        return dirties != null && (dirties.classMode() == DirtiesContext.ClassMode.BEFORE_CLASS
                || dirties.classMode() == DirtiesContext.ClassMode.BEFORE_EACH_TEST_METHOD);
    }

    /** Closes the test's context, and removes it from the cache. */
    static void close(Class<?> test) {
        new TestContextManager(test).getTestContext().markApplicationContextDirty(DirtiesContext.HierarchyMode.EXHAUSTIVE);
    }

    /** Loads the test's context if necessary. That of a nested class need not inherit the annotation. */
    static Optional<AnnotatedCluster> cluster(ExtensionContext test) {
        return clusterIn(SpringExtension.getApplicationContext(test));
    }

    private static Optional<AnnotatedCluster> clusterIn(ApplicationContext context) {
        return Optional.ofNullable(context)
                .filter(it -> it.containsBean(BEAN))
                .map(it -> it.getBean(BEAN, AnnotatedCluster.class));
    }

    static boolean autowires(ParameterContext parameter, ExtensionContext test) {
        return new SpringExtension().supportsParameter(parameter, test);
    }

    @Override
    public ContextCustomizer createContextCustomizer(Class<?> test, List<ContextConfigurationAttributes> attributes) {
        EmbeddedMilena settings = TestContextAnnotationUtils.findMergedAnnotation(test, EmbeddedMilena.class);
        if (settings == null) {
            return null;
        }
        if (MergedAnnotations.from(test, MergedAnnotations.SearchStrategy.TYPE_HIERARCHY).isPresent(EMBEDDED_KAFKA)) {
            throw new MilenaException(test.getName() + " has both @EmbeddedMilena and @EmbeddedKafka; remove one");
        }
        return new Customizer(settings);
    }

    /** It is part of the key in Spring's cache, so only classes with equal annotations share a context. */
    private record Customizer(EmbeddedMilena settings) implements ContextCustomizer {
        @Override
        public void customizeContext(ConfigurableApplicationContext context, MergedContextConfiguration configuration) {
            AnnotatedCluster running = clusterIn(configuration.getParentApplicationContext())
                    .orElseGet(() -> attach(context, configuration.getTestClass()));
            String servers = running.cluster.bootstrapServers();
            String property = settings.bootstrapServersProperty();
            Map<String, Object> properties = new HashMap<>();
            properties.put(AnnotatedCluster.SPRING_BROKERS_PROPERTY, servers);
            properties.put(property.isEmpty() ? "spring.kafka.bootstrap-servers" : property, servers);
            // As with @EmbeddedKafka, only the test's own properties take precedence.
            context.getEnvironment().getPropertySources().addBefore(
                    StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME, new MapPropertySource(BEAN, properties));
        }

        private AnnotatedCluster attach(ConfigurableApplicationContext context, Class<?> test) {
            var beans = (DefaultListableBeanFactory) context.getBeanFactory();
            UnaryOperator<String> resolver = context.getEnvironment()::resolvePlaceholders;
            AnnotatedCluster running = ClusterScope.of(test)
                    .map(scope -> scope.clusterFor(context, resolver))
                    .orElseGet(() -> new AnnotatedCluster(settings, resolver, context));
            // Beans are destroyed in reverse order, so the application's clients close while the cluster still runs.
            beans.registerDisposableBean(BEAN, () -> running.release(context));
            beans.registerSingleton(BEAN, running);
            beans.registerSingleton("milenaCluster", running.cluster);
            if (running.springBroker != null) {
                beans.registerSingleton("embeddedKafka", running.springBroker);
            }
            return running;
        }
    }
}
