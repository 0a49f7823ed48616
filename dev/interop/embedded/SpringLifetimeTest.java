// When the cluster of a Spring test starts and ends. The part `spring` adds this to the tests of a copy of the example.
package example;

import static org.assertj.core.api.Assertions.assertThat;

import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.RepeatedTest;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.junit.jupiter.api.TestInstance;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Configuration;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.annotation.DirtiesContext.ClassMode;
import org.springframework.test.context.DynamicPropertyRegistry;
import org.springframework.test.context.DynamicPropertySource;
import org.springframework.test.context.TestPropertySource;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class SpringLifetimeTest {
    private static final String PROPERTY = "early.servers";
    /** It is below the range of ephemeral ports. */
    private static final int PORT = 9791;

    private static MilenaCluster cached;

    @Configuration
    static class NoBeans {}

    @EmbeddedMilena(bootstrapServersProperty = PROPERTY)
    @SpringJUnitConfig(NoBeans.class)
    abstract static class WithContext {
        final String atConstruction = System.getProperty(PROPERTY);

        @Value("${" + PROPERTY + "}")
        String inContext;

        @Test
        void allSeeTheSameCluster(MilenaCluster kafka) {
            assertThat(kafka.bootstrapServers()).isEqualTo(atConstruction).isEqualTo(inContext);
        }
    }

    abstract static class WithSetup extends WithContext {
        static String inSetup;

        @BeforeAll
        static void readProperty() {
            inSetup = System.getProperty(PROPERTY);
        }

        @Test
        void theSetupSawTheCluster() {
            assertThat(inSetup).isEqualTo(inContext);
        }
    }

    @Nested
    @Order(1)
    class First extends WithSetup {
        @BeforeAll
        static void store(MilenaCluster kafka) {
            cached = kafka;
        }
    }

    @Nested
    @Order(2)
    @TestPropertySource(properties = "context=second")
    class WithASecondCachedContext extends WithSetup {
        @Test
        void hasAnotherCluster() {
            assertThat(inContext).isNotEqualTo(cached.bootstrapServers());
        }
    }

    @Nested
    @Order(3)
    @TestInstance(TestInstance.Lifecycle.PER_CLASS)
    class WithTheFirstContext extends WithSetup {
        @Test
        void hasTheFirstCluster(MilenaCluster kafka) {
            assertThat(kafka).isSameAs(cached);
            assertThat(kafka.directory()).exists();
        }
    }

    @Nested
    @Order(4)
    @DirtiesContext(classMode = ClassMode.BEFORE_CLASS)
    class WithoutTheCachedContext extends WithSetup {
        @Test
        void theFirstClusterHasEnded() {
            assertThat(cached.directory()).doesNotExist();
        }
    }

    @Nested
    @DirtiesContext(classMode = ClassMode.AFTER_EACH_TEST_METHOD)
    class WithContextsThatDependOnTheSetup extends WithContext {
        static MilenaCluster stored;

        @BeforeAll
        static void store(MilenaCluster kafka) {
            stored = kafka;
        }

        @DynamicPropertySource
        static void register(DynamicPropertyRegistry registry) {
            registry.add("registry", stored::schemaRegistryUrl);
        }

        @RepeatedTest(2)
        void keepsItsCluster(MilenaCluster kafka, @Value("${registry}") String registry) {
            assertThat(registry).isEqualTo(kafka.schemaRegistryUrl());
        }
    }

    @Nested
    @DirtiesContext(classMode = ClassMode.AFTER_EACH_TEST_METHOD)
    class WithAContextForEachTest extends WithContext {
        @RepeatedTest(2)
        void hasAnEmptyCluster(MilenaCluster kafka) {
            kafka.createTopic("fails-if-it-exists", 1);
        }
    }

    @Nested
    @EmbeddedMilena(port = PORT, bootstrapServersProperty = PROPERTY)
    class OnAFixedPort extends WithContext {
        @Nested
        @TestPropertySource(properties = "context=nested")
        class WithANestedContext {
            @Test
            void sharesTheCluster(MilenaCluster kafka) {
                assertThat(kafka.bootstrapServers()).isEqualTo(inContext);
            }
        }
    }

    @Nested
    @EmbeddedMilena(port = PORT, bootstrapServersProperty = PROPERTY, topics = "other")
    class OnTheSamePort extends WithContext {}
}
