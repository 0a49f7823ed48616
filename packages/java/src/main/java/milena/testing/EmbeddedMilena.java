package milena.testing;

import java.lang.annotation.Documented;
import java.lang.annotation.ElementType;
import java.lang.annotation.Inherited;
import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import java.lang.annotation.Target;
import org.junit.jupiter.api.extension.ExtendWith;

/**
 * Starts a cluster for all tests of a class, or for one test method. A parameter of the type {@link MilenaCluster} receives
 * the cluster of the nearest annotation. A failed test prints the end of the nodes' logs.
 *
 * <p>On a Spring test class, it replaces {@code @EmbeddedKafka}. The cluster then lives as long as the context, which has
 * the property {@code spring.embedded.kafka.brokers}, a {@link MilenaCluster}, and with spring-kafka-test 3.1 or later an
 * {@code EmbeddedKafkaBroker}. Spring's placeholders are resolved in topics and overrides.
 */
@Documented
@Inherited
@Retention(RetentionPolicy.RUNTIME)
@Target({ElementType.TYPE, ElementType.METHOD})
@ExtendWith(MilenaExtension.class)
public @interface EmbeddedMilena {
    /** From 1 to 9. */
    int nodes() default 1;

    /** The topics to create, each as {@code name} or {@code name:partitions}. */
    String[] topics() default {};

    /** The default number of partitions, also of topics that are created automatically. */
    int partitions() default 1;

    /** The client port of node 1 on localhost. Further nodes take the following ones. 0 selects free ports. */
    int port() default 0;

    /** Broker properties, each as {@code key=value} or {@code key:value}. */
    String[] overrides() default {};

    /** Limits the start and each method of the cluster. */
    int timeoutSeconds() default 60;

    /**
     * A system property that has the bootstrap servers while the tests run. Tests that read the same system property
     * cannot run in parallel in one JVM. A Spring context has its own copy, by default as
     * {@code spring.kafka.bootstrap-servers}.
     */
    String bootstrapServersProperty() default "";
}
