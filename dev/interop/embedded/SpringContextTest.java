// Uses the jar together with spring-kafka-test. The part `spring` adds this to the tests of a copy of the example.
package example;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.TopicExistsException;
import org.junit.jupiter.api.BeforeAll;
import org.junit.jupiter.api.ClassOrderer;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Order;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.TestClassOrder;
import org.springframework.beans.factory.annotation.Autowired;
import org.springframework.beans.factory.annotation.Value;
import org.springframework.context.annotation.Configuration;
import org.springframework.kafka.test.EmbeddedKafkaBroker;
import org.springframework.kafka.test.condition.EmbeddedKafkaCondition;
import org.springframework.kafka.test.utils.KafkaTestUtils;
import org.springframework.test.annotation.DirtiesContext;
import org.springframework.test.context.TestPropertySource;
import org.springframework.test.context.junit.jupiter.SpringJUnitConfig;

@TestClassOrder(ClassOrderer.OrderAnnotation.class)
class SpringContextTest {
    private static MilenaCluster first;

    @Configuration
    static class NoBeans {}

    @SpringJUnitConfig(NoBeans.class)
    @TestPropertySource(properties = "topic=events")
    @EmbeddedMilena(topics = "${topic}", partitions = 2, bootstrapServersProperty = "own.servers")
    abstract static class WithContext {
        @Autowired
        EmbeddedKafkaBroker broker;
    }

    @Nested
    @Order(1)
    class First extends WithContext {
        @Test
        void hasTheProperties(MilenaCluster kafka, @Value("${spring.embedded.kafka.brokers}") String servers) {
            first = kafka;
            assertThat(kafka.bootstrapServers()).isEqualTo(servers).isEqualTo(System.getProperty("own.servers"));
        }

        @Test
        void worksWithKafkaTestUtils() throws Exception {
            try (var producer = new KafkaProducer<Integer, String>(KafkaTestUtils.producerProps(broker));
                    var consumer = new KafkaConsumer<Integer, String>(KafkaTestUtils.consumerProps("g", "false", broker))) {
                producer.send(new ProducerRecord<>("events", "old")).get();
                broker.consumeFromAnEmbeddedTopic(consumer, "events");
                assertThat(KafkaTestUtils.getSingleRecord(consumer, "events").value()).isEqualTo("old");
                broker.addTopics("added");
                assertThatThrownBy(() -> broker.addTopics("added")).hasRootCauseInstanceOf(TopicExistsException.class);
                broker.consumeFromAllEmbeddedTopics(consumer, true);
                assertThat(consumer.assignment()).hasSize(4);
                producer.send(new ProducerRecord<>("events", "new")).get();
                assertThat(KafkaTestUtils.getSingleRecord(consumer, "events").value()).isEqualTo("new");
            }
        }
    }

    @Nested
    @Order(2)
    class WithoutContext {
        @Test
        void doesNotSeeTheCachedCluster() {
            assertThat(first.directory()).exists();
            assertThat(System.getProperties()).doesNotContainKeys("own.servers", "spring.embedded.kafka.brokers");
            assertThat(EmbeddedKafkaCondition.getBroker()).isNull();
        }
    }

    @Nested
    @Order(0)
    @EmbeddedMilena(overrides = {"num.partitions:3", ""})
    class WithTheCondition {
        private static EmbeddedKafkaBroker ofClass;

        @BeforeAll
        static void storeBroker() {
            ofClass = EmbeddedKafkaCondition.getBroker();
        }

        @Test
        void hasTheBrokerOfItsClass(EmbeddedKafkaBroker broker) {
            assertThat(broker).isSameAs(ofClass).isSameAs(EmbeddedKafkaCondition.getBroker());
            assertThat(broker.getPartitionsPerTopic()).isEqualTo(3);
        }

        @Test
        @EmbeddedMilena
        void hasTheBrokerOfItsMethod(EmbeddedKafkaBroker broker) {
            assertThat(broker).isNotSameAs(ofClass).isSameAs(EmbeddedKafkaCondition.getBroker());
        }
    }

    @Nested
    @Order(3)
    @DirtiesContext
    class WithTheCachedContext extends WithContext {
        @Test
        void hasTheSameCluster(@Autowired MilenaCluster kafka) {
            assertThat(kafka).isSameAs(first);
            assertThat(System.getProperty("own.servers")).isEqualTo(kafka.bootstrapServers());
        }
    }

    @Nested
    @Order(4)
    class WithANewContext extends WithContext {
        @Test
        void hasANewCluster() {
            assertThat(first.directory()).doesNotExist();
            assertThat(broker.getTopics()).containsExactly("events");
        }
    }
}
