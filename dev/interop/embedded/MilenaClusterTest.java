// Uses the installed jar as its users do. The part `spring` adds this to the tests of a copy of the example.
package example;

import static org.assertj.core.api.Assertions.assertThat;
import static org.assertj.core.api.Assertions.assertThatThrownBy;

import java.net.ServerSocket;
import java.net.URI;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import milena.testing.EmbeddedMilena;
import milena.testing.MilenaCluster;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.TopicDescription;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.Nested;
import org.junit.jupiter.api.Test;
import org.springframework.kafka.test.EmbeddedKafkaBroker;

@EmbeddedMilena(topics = {"a", "b:5"}, overrides = "num.partitions=2", bootstrapServersProperty = "test.servers")
class MilenaClusterTest {
    private static MilenaCluster ofMethod;
    private final MilenaCluster ofClass;

    MilenaClusterTest(MilenaCluster ofClass) {
        this.ofClass = ofClass;
    }

    private static TopicDescription describe(MilenaCluster kafka, String topic) throws Exception {
        try (Admin admin = Admin.create(Map.of("bootstrap.servers", kafka.bootstrapServers()))) {
            return admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
        }
    }

    @AfterAll
    static void theClusterOfAMethodHasEnded(MilenaCluster kafka) {
        assertThat(ofMethod.directory()).doesNotExist();
        assertThat(System.getProperty("test.servers")).isEqualTo(kafka.bootstrapServers());
    }

    @Test
    void theTopicsAndTheRegistryExistAtOnce() throws Exception {
        assertThat(describe(ofClass, "a").partitions()).hasSize(2);
        assertThat(describe(ofClass, "b").partitions()).hasSize(5);
        assertThat(URI.create(ofClass.schemaRegistryUrl() + "/subjects").toURL().openStream()).hasContent("[]");
    }

    @Test
    void springsBrokerNeedsNoContext(EmbeddedKafkaBroker broker) {
        assertThat(broker.getBrokersAsString()).isEqualTo(ofClass.bootstrapServers());
        assertThat(broker.getTopics()).containsExactlyInAnyOrder("a", "b");
        assertThat(broker.getPartitionsPerTopic()).isEqualTo(2);
    }

    @Test
    @EmbeddedMilena(overrides = "node.id=0")
    void theClusterSurvivesFailedHelpers(MilenaCluster kafka) throws Exception {
        String group = "a \"b\"\\\né";
        assertThatThrownBy(() -> kafka.waitUntilAssigned(group, 1, Duration.ofMillis(50)))
                .hasMessageContaining(group + " is not assigned");
        Thread.currentThread().interrupt();
        assertThatThrownBy(() -> kafka.waitUntilCaughtUp(group, Duration.ofDays(1))).hasMessageContaining("interrupted");
        assertThat(Thread.interrupted()).isTrue();
        kafka.pause();
        assertThatThrownBy(() -> kafka.createTopic("e", 1)).hasMessageContaining("paused");
        kafka.resume();
        assertThatThrownBy(() -> kafka.createTopic("e", 1, Map.of("retention.ms", "long"))).hasMessageContaining("long");
        kafka.createTopic("e", 4, 1, Map.of("retention.ms", 5, "preallocate", false));
        assertThat(describe(kafka, "e").partitions()).hasSize(4).allMatch(it -> it.leader().id() == 0);
        kafka.stopNode();
        assertThat(kafka.nodes().get(0).pid()).isEmpty();
    }

    @Nested
    class Inner {
        @Test
        void sharesTheClusterOfItsClass(MilenaCluster kafka) {
            assertThat(kafka).isSameAs(ofClass);
        }
    }

    @Test
    @EmbeddedMilena(nodes = 3, topics = "c", bootstrapServersProperty = "test.servers")
    void aMethodHasItsOwnClusterWhoseNodesRestart(MilenaCluster kafka) throws Exception {
        ofMethod = kafka;
        long pid = kafka.nodes().get(1).pid().orElseThrow();
        kafka.kill(2);
        assertThat(ProcessHandle.of(pid)).isEmpty();
        assertThat(kafka.nodes().get(1).pid()).isEmpty();
        assertThatThrownBy(() -> kafka.kill(4)).hasMessageContaining("there is no node 4");
        kafka.restart(2);
        assertThat(kafka.nodes().get(1).pid()).isPresent();
        assertThat(describe(kafka, "c").partitions().get(0).replicas()).hasSize(3);
    }

    @Test
    void aFixedPortIsUsedOrReported() throws Exception {
        MilenaCluster.Builder builder = MilenaCluster.builder().topic("d").override("num.partition", 1);
        int port;
        try (ServerSocket occupied = new ServerSocket(0, 1, java.net.InetAddress.getLoopbackAddress())) {
            port = occupied.getLocalPort();
            assertThatThrownBy(builder.port(port)::start).hasMessageContaining("in use");
        }
        MilenaCluster kafka = builder.start();
        assertThat(kafka.bootstrapServers()).isEqualTo("localhost:" + port);
        assertThat(describe(kafka, "d").partitions()).hasSize(1);
        assertThat(kafka.warnings()).singleElement().asString().contains("num.partition");
        kafka.close();
        kafka.close();
        assertThatThrownBy(kafka::kill).hasMessageContaining("is stopped");
    }

    @Test
    void aFailedStartHasTheReason() {
        String awkward = "\"many\\\u0001";
        assertThatThrownBy(MilenaCluster.builder().override("num.partitions", awkward)::start)
                .hasMessageContainingAll("num.partitions", "many");
        assertThatThrownBy(MilenaCluster.builder().topic("no spaces")::start).hasMessageContaining("no spaces");
        assertThatThrownBy(MilenaCluster.builder().nodes(10)::start).hasMessageContaining("from 1 to 9");
        assertThatThrownBy(MilenaCluster.builder().nodes(3).timeout(Duration.ZERO)::start)
                .hasMessageContaining("timed out");
    }
}
