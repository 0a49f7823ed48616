package milena.testing;

import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.junit.jupiter.api.extension.ExtensionContext;
import org.junit.jupiter.api.extension.ParameterContext;
import org.springframework.beans.factory.support.DefaultListableBeanFactory;
import org.springframework.context.ApplicationContext;
import org.springframework.context.ConfigurableApplicationContext;
import org.springframework.core.annotation.MergedAnnotations;
import org.springframework.core.env.MapPropertySource;
import org.springframework.core.env.StandardEnvironment;
import org.springframework.test.context.ContextConfigurationAttributes;
import org.springframework.test.context.ContextCustomizer;
import org.springframework.test.context.ContextCustomizerFactory;
import org.springframework.test.context.MergedContextConfiguration;
import org.springframework.test.context.TestContextAnnotationUtils;
import org.springframework.test.context.junit.jupiter.SpringExtension;

/** Ties a cluster to a test's Spring context. Only tests with Spring load this class, which spring.factories names. */
final class SpringContexts implements ContextCustomizerFactory {
    private static final String BEAN = "embeddedMilena";
    private static final String EMBEDDED_KAFKA = "org.springframework.kafka.test.context.EmbeddedKafka";

    /** Loads the test's context if necessary. */
    static AnnotatedCluster cluster(ExtensionContext test) {
        return SpringExtension.getApplicationContext(test).getBean(BEAN, AnnotatedCluster.class);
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
            ApplicationContext parent = configuration.getParentApplicationContext();
            boolean isInherited = parent != null && parent.containsBean(BEAN);
            AnnotatedCluster running = isInherited ? parent.getBean(BEAN, AnnotatedCluster.class) : start(context);
            String servers = running.cluster.bootstrapServers();
            String property = settings.bootstrapServersProperty();
            Map<String, Object> properties = new HashMap<>();
            properties.put(AnnotatedCluster.SPRING_BROKERS_PROPERTY, servers);
            properties.put(property.isEmpty() ? "spring.kafka.bootstrap-servers" : property, servers);
            // As with @EmbeddedKafka, only the test's own properties take precedence.
            context.getEnvironment().getPropertySources().addBefore(
                    StandardEnvironment.SYSTEM_PROPERTIES_PROPERTY_SOURCE_NAME, new MapPropertySource(BEAN, properties));
        }

        private AnnotatedCluster start(ConfigurableApplicationContext context) {
            var beans = (DefaultListableBeanFactory) context.getBeanFactory();
            var running = new AnnotatedCluster(settings, context.getEnvironment()::resolvePlaceholders);
            // Beans are destroyed in reverse order, so the application's clients close while the cluster still runs.
            beans.registerDisposableBean(BEAN, running::close);
            beans.registerSingleton(BEAN, running);
            beans.registerSingleton("milenaCluster", running.cluster);
            if (running.springBroker != null) {
                beans.registerSingleton("embeddedKafka", running.springBroker);
            }
            return running;
        }
    }
}
