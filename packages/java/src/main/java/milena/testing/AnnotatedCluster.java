package milena.testing;

import java.time.Duration;
import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import java.util.function.UnaryOperator;
import org.junit.platform.commons.support.ReflectionSupport;

/** The running cluster of an {@link EmbeddedMilena}, with its system properties. It ends with its last owner. */
final class AnnotatedCluster {
    static final String SPRING_BROKER = "org.springframework.kafka.test.EmbeddedKafkaBroker";
    static final String SPRING_BROKERS_PROPERTY = "spring.embedded.kafka.brokers";

    final MilenaCluster cluster;
    /** An {@code EmbeddedKafkaBroker}, or null without spring-kafka-test 3.1 or later, where that is an interface. */
    final Object springBroker;

    private final Set<String> properties = new HashSet<>();
    /** Scopes of JUnit and contexts of Spring. */
    private final Set<Object> owners = new HashSet<>();

    /** {@code resolver} replaces the placeholders in topics and overrides. */
    AnnotatedCluster(EmbeddedMilena settings, UnaryOperator<String> resolver, Object owner) {
        owners.add(owner);
        MilenaCluster.Builder builder = MilenaCluster.builder().nodes(settings.nodes()).port(settings.port());
        Set<String> topics = new HashSet<>();
        for (String topic : settings.topics()) {
            String resolved = resolver.apply(topic);
            builder.topic(resolved);
            topics.add(resolved.split(":", 2)[0]);
        }
        Map<String, String> overrides = overrides(settings, resolver);
        overrides.forEach(builder::override);
        Duration timeout = Duration.ofSeconds(settings.timeoutSeconds());
        cluster = builder.timeout(timeout).start();
        if (ReflectionSupport.tryToLoadClass(SPRING_BROKER).toOptional().filter(Class::isInterface).isPresent()) {
            springBroker = new SpringKafkaBroker(cluster, topics, overrides.get("num.partitions"), timeout);
            properties.add(SPRING_BROKERS_PROPERTY);
        } else {
            springBroker = null;
        }
        if (!settings.bootstrapServersProperty().isEmpty()) {
            properties.add(settings.bootstrapServersProperty());
        }
        publish();
    }

    static boolean hasPlaceholders(EmbeddedMilena settings) {
        Map<String, String> overrides = overrides(settings, UnaryOperator.identity());
        return String.join(",", settings.topics()).contains("${")
                || !overrides.containsKey("config.providers") && String.join(",", overrides.values()).contains("${");
    }

    private static Map<String, String> overrides(EmbeddedMilena settings, UnaryOperator<String> resolver) {
        Map<String, String> overrides = new HashMap<>(Map.of("num.partitions", String.valueOf(settings.partitions())));
        for (String override : settings.overrides()) {
            if (override.isBlank()) {
                continue;
            }
            // The separators are those of a properties file, as in @EmbeddedKafka.
            String[] parts = override.stripLeading().split("\\s*[=:]\\s*|\\s+", 2);
            overrides.put(parts[0], parts.length == 2 ? parts[1] : null);
        }
        // The variables of Kafka's config providers look like Spring's placeholders.
        if (!overrides.containsKey("config.providers")) {
            overrides.replaceAll((key, value) -> value == null ? null : resolver.apply(value));
        }
        return overrides;
    }

    /** Points the system properties at this cluster. */
    void publish() {
        properties.forEach(name -> SystemProperties.set(name, this, cluster.bootstrapServers()));
    }

    /** Gives the system properties their earlier values. */
    void withdraw() {
        properties.forEach(name -> SystemProperties.restore(name, this));
    }

    synchronized boolean isRunning() {
        return !owners.isEmpty();
    }

    synchronized void hold(Object owner) {
        if (isRunning()) {
            owners.add(owner);
        }
    }

    synchronized void release(Object owner) {
        if (owners.remove(owner) && owners.isEmpty()) {
            withdraw();
            cluster.close();
        }
    }
}
