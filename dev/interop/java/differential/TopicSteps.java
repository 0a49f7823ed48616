package differential;

import static differential.Values.map;
import static differential.Values.of;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_PARTITIONS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_TOPIC_PARTITIONS;
import static org.apache.kafka.common.protocol.ApiKeys.ELECT_LEADERS;
import static org.apache.kafka.common.protocol.ApiKeys.FIND_COORDINATOR;
import static org.apache.kafka.common.protocol.ApiKeys.LIST_PARTITION_REASSIGNMENTS;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;

import java.util.List;
import java.util.Map;
import java.util.stream.Stream;

/** Creates, deletes and describes topics. */
final class TopicSteps extends Steps {

    TopicSteps(Session session) {
        super(session);
    }

    void create(List<String> names) {
        change(
                CREATE_TOPICS,
                4,
                "topics",
                map(
                        names,
                        name -> session.isReplicated()
                                ? of(
                                        "name",
                                        name,
                                        "numPartitions",
                                        -1,
                                        "replicationFactor",
                                        -1,
                                        "assignments",
                                        assignments())
                                : of("name", name, "numPartitions", between(2, 3), "replicationFactor", 1)));
        if (session.isReplicated()) new ReplicaSteps(session).awaitReplicas();
    }

    /** The controller would place the replicas at random. */
    List<Map<String, Object>> assignments() {
        int factor = between(2, 3);
        return map(List.of(0, 1), index -> partition(index, "brokerIds", new ReplicaSteps(session).someNodes(factor)));
    }

    void twoTopics() {
        create(names("a", "b"));
    }

    void recreateTopic() {
        List<String> names = names(pick("a", "b"));
        change(DELETE_TOPICS, 5, "topicNames", names, "timeoutMs", 30_000);
        session.ends.keySet().removeIf(partition -> names.contains(partition.topic()));
        create(names);
    }

    List<Integer> replicas() {
        return percent(80) ? List.of(1) : pick(List.of(2), List.of(1, 1), List.of(), List.of(-1));
    }

    void createTopics() {
        change(
                CREATE_TOPICS,
                version(CREATE_TOPICS),
                "validateOnly",
                percent(15),
                "topics",
                map(
                        some(() -> percent(50) ? topic() : prefix + pick("c.d", "c_d")),
                        name -> percent(80)
                                ? of(
                                        "name",
                                        name,
                                        "numPartitions",
                                        pick(1, 2, 3, 3, -1, 0),
                                        "replicationFactor",
                                        pick(1, 1, 1, 1, -1, 2, 0),
                                        "configs",
                                        percent(40) ? new ConfigSteps(session).configs(TOPIC) : List.of())
                                : of(
                                        "name",
                                        name,
                                        "numPartitions",
                                        usually(-1, 1),
                                        "replicationFactor",
                                        usually(-1, 1),
                                        "assignments",
                                        map(
                                                some(() -> partition()),
                                                index -> partition(index, "brokerIds", replicas())))));
    }

    void deleteTopics() {
        List<String> names = some(() -> percent(50) ? topic() : prefix + "c.d");
        boolean byId = percent(50);
        change(
                DELETE_TOPICS,
                version(DELETE_TOPICS),
                "topicNames",
                names,
                "timeoutMs",
                30_000,
                "topics",
                map(
                        names,
                        name -> usually(
                                byId ? of("topicId", topicId(name)) : of("name", name),
                                topic(name, currentId(name), null))));
    }

    void createPartitions() {
        change(
                CREATE_PARTITIONS,
                version(CREATE_PARTITIONS),
                "timeoutMs",
                30_000,
                "validateOnly",
                percent(15),
                "topics",
                map(
                        some(this::topic),
                        name -> of(
                                "name",
                                name,
                                "count",
                                usually(between(2, 5), 0, -1),
                                "assignments",
                                percent(75) ? null : some(() -> of("brokerIds", replicas())))));
    }

    void metadata() {
        int version = version(METADATA);
        boolean byId = percent(30) && version >= 12;
        call(
                METADATA,
                version,
                "allowAutoTopicCreation",
                percent(50),
                "includeTopicAuthorizedOperations",
                percent(50),
                "includeClusterAuthorizedOperations",
                percent(50),
                "topics",
                percent(15) && version > 0
                        ? null
                        : map(
                                some(this::topic),
                                name -> byId ? of("name", null, "topicId", topicId(name)) : of("name", name)));
        session.pause();
        session.settleMetadata();
    }

    void describePartitions() {
        List<String> names = Stream.concat(Stream.of(prefix + "b"), some(this::topic).stream())
                .distinct()
                .toList();
        callAny(
                DESCRIBE_TOPIC_PARTITIONS,
                "topics",
                map(names, name -> of("name", name)),
                "responsePartitionLimit",
                usually(pick(1, 2, 3, 2000), 0, -1),
                "cursor",
                percent(50) ? null : of("topicName", topic(), "partitionIndex", partition()));
    }

    void electLeaders() {
        callAny(ELECT_LEADERS, "electionType", usually(between(0, 1), 2), "topicPartitions", partitionIndexes());
    }

    void reassign() {
        change(
                ALTER_PARTITION_REASSIGNMENTS,
                version(ALTER_PARTITION_REASSIGNMENTS),
                "allowReplicationFactorChange",
                percent(50),
                "topics",
                partitions((topic, index) -> partition(index, "replicas", percent(30) ? null : replicas())));
        callAny(LIST_PARTITION_REASSIGNMENTS, "topics", partitionIndexes());
    }

    void findCoordinator() {
        callAny(
                FIND_COORDINATOR,
                "keyType",
                usually(between(0, 1), 2, 3),
                "key",
                group(),
                "coordinatorKeys",
                some(this::group));
    }
}
