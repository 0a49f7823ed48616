package differential;

import static differential.Values.map;
import static differential.Values.of;
import static differential.Values.stream;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_TOPIC_PARTITIONS;
import static org.apache.kafka.common.protocol.ApiKeys.ELECT_LEADERS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.Random;
import org.apache.kafka.common.TopicPartition;

/** Moves the leaders and replicas of a cluster of several nodes. */
final class ReplicaSteps extends Steps {

    ReplicaSteps(Session session) {
        super(session);
    }

    List<Integer> someNodes(int count) {
        var nodes = new ArrayList<>(session.cluster.nodes());
        Collections.shuffle(nodes, new Random(session.random.nextLong()));
        return nodes.subList(0, count);
    }

    private TopicPartition somePartition() {
        return new TopicPartition(prefix + pick("a", "a", "b"), pick(0, 0, 1));
    }

    private List<Integer> replicas(TopicPartition partition) {
        return stream(session.partitions.get(partition).get("replicaNodes"))
                .map(JsonNode::asInt)
                .toList();
    }

    void moveLeader() {
        TopicPartition partition = somePartition();
        var replicas = new ArrayList<>(replicas(partition));
        Collections.rotate(replicas, 1);
        move(partition.topic(), List.of(partition.partition()), replicas, true);
    }

    void moveReplicas() {
        TopicPartition partition = somePartition();
        move(partition.topic(), List.of(partition.partition()), someNodes(between(1, 3)), percent(50));
    }

    /** The new coordinators load their state from the logs. */
    void moveCoordinators() {
        List<Integer> nodes = someNodes(3);
        for (String topic : Session.COORDINATOR_TOPICS) move(topic, List.of(0, 1), nodes, true);
        session.awaitCoordinators();
    }

    private void move(String topic, List<Integer> indexes, List<Integer> replicas, boolean elects) {
        awaitReplicas();
        call(
                ALTER_PARTITION_REASSIGNMENTS,
                1,
                "topics",
                List.of(topic(topic, null, map(indexes, index -> partition(index, "replicas", replicas)))));
        session.until("a reassignment", () -> session.ask(LIST_PARTITION_REASSIGNMENTS, "topics", null)
                .path("topics")
                .isEmpty());
        if (elects) callAny(ELECT_LEADERS, "topicPartitions", List.of(topic(topic, null, indexes)));
        session.settleMetadata();
        awaitReplicas();
    }

    void describeReplicas() {
        call(
                METADATA,
                version(METADATA, 4),
                "topics",
                map(names("a", "b"), name -> of("name", name)),
                "allowAutoTopicCreation",
                false);
        callAny(DESCRIBE_TOPIC_PARTITIONS, "topics", map(names("a", "b"), name -> of("name", name)));
    }

    /** Waits until the high watermark of every replica is the end of its leader's log. */
    void awaitReplicas() {
        for (TopicPartition partition : session.partitions.keySet()) {
            Object latest = topic(partition.topic(), null, List.of(partition(partition.partition(), "timestamp", -1)));
            long end = session.ask(session.leader(partition), LIST_OFFSETS, "replicaId", -2, "topics", List.of(latest))
                    .findPath("offset")
                    .asLong();
            Object position = topic(
                    "", currentId(partition.topic()), List.of(partition(partition.partition(), "fetchOffset", end)));
            for (int node : replicas(partition)) {
                session.until(
                        "the replicas of " + partition,
                        () -> session.ask(node, FETCH, "topics", List.of(position))
                                        .findPath("highWatermark")
                                        .asLong()
                                >= end);
            }
        }
    }
}
