package differential;

import static differential.Values.PAST_MS;
import static differential.Values.one;
import static org.apache.kafka.common.protocol.ApiKeys.ALTER_USER_SCRAM_CREDENTIALS;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_DESCRIBE;
import static org.apache.kafka.common.protocol.ApiKeys.CONSUMER_GROUP_HEARTBEAT;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_ACLS;
import static org.apache.kafka.common.protocol.ApiKeys.CREATE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_GROUPS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_RECORDS;
import static org.apache.kafka.common.protocol.ApiKeys.DELETE_TOPICS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_SHARE_GROUP_OFFSETS;
import static org.apache.kafka.common.protocol.ApiKeys.DESCRIBE_USER_SCRAM_CREDENTIALS;
import static org.apache.kafka.common.protocol.ApiKeys.FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.INCREMENTAL_ALTER_CONFIGS;
import static org.apache.kafka.common.protocol.ApiKeys.JOIN_GROUP;
import static org.apache.kafka.common.protocol.ApiKeys.METADATA;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_COMMIT;
import static org.apache.kafka.common.protocol.ApiKeys.OFFSET_FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_ACKNOWLEDGE;
import static org.apache.kafka.common.protocol.ApiKeys.SHARE_FETCH;
import static org.apache.kafka.common.protocol.ApiKeys.STREAMS_GROUP_HEARTBEAT;

import com.fasterxml.jackson.databind.JsonNode;
import java.util.List;
import java.util.Map;
import java.util.stream.Stream;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.Uuid;
import org.apache.kafka.common.acl.AclOperation;
import org.apache.kafka.common.compress.Compression;
import org.apache.kafka.common.protocol.ApiKeys;
import org.apache.kafka.common.record.internal.MemoryRecords;
import org.apache.kafka.common.record.internal.SimpleRecord;
import org.apache.kafka.common.resource.ResourceType;

/** Short, fixed sequences for situations that random ones reach about once in 100,000 requests. */
final class SceneSteps extends GroupSteps {
    /** The steps of each scene. With the profile "restart", the brokers restart before the last one. */
    static final List<String> ONE_NODE = List.of(
            "allowDescribing createIllegalTopicAsGuest",
            "deleteGroupTwiceAsGuest finalGroups",
            "changeGroupTwiceAsGuest setNullValueAsGuest describeTopicWithoutNameOrId finalMetadata",
            "allowCommits commitTopicTwiceAsGuest finalGroups",
            "appendBeyondLimitOfZero finalMetadata",
            "addInternalAndMissingPartitions finalMetadata",
            "joinWithMalformedSubscription joinStaticMember upgrade joinDynamicMember finalMetadata",
            "deleteOneOfTwoUsers describeRemainingUser",
            "fetchOffsetsWithTwoEpochs finalMetadata",
            "wrapSequenceInMissingPartition finalMetadata",
            "skipSequenceInVersion1 finalMetadata",
            "produceFencedInVersion2 skipSequenceInVersion1 finalMetadata",
            "deleteCompactedSegment fetchAfterTwoCompactions finalLogs",
            "fetchWithoutGroup acknowledgeWithoutGroup fetchAndAcknowledgeWithoutGroup finalGroups",
            "describeOffsetsWithoutGroup",
            "changeOffsetsWithoutGroup",
            "openQueue acquireRecord acknowledgeNegativeOffset finalGroups",
            "openQueue acquireRecord fetchAndAcknowledgeNegativeOffset finalGroups",
            "openQueue acquireRecord deleteAcquiredRecord releaseDeletedRecord finalGroups",
            "openQueue acquireRecord deleteAcquiredRecord acquireRecord",
            "openQueue acquireRecord deleteAcquiredRecord describeQueueTwice finalMetadata",
            "upgradeAndDowngrade joinUnknownMember joinNeighbouringGroup finalGroups deleteOffsets finalMetadata",
            "upgradeAndDowngrade joinUnknownMember deleteGroups finalMetadata",
            "leaveAndJoinWithRegex finalGroups",
            "joinClassicMembers rebalance rebalance upgradeAndDowngrade rebalance",
            "joinWithEndpoint changeEndpoint",
            "joinWithEndpoint changeEndpoint changeEndpoint",
            "deleteConfiguredTopics twoTopics finalMetadata",
            "deleteConfiguredTopics twoTopics");

    static final List<String> THREE_NODES = List.of("produceZstdWithoutReplica");

    static final int ACCEPT = 1, RELEASE = 2;
    private int endpoints;

    SceneSteps(Session session) {
        super(session);
    }

    static List<Step> steps(String scene, long seed) {
        return Stream.of(("twoTopics " + scene).split(" "))
                .map(method -> new Step(method, seed, 0, method.endsWith("AsGuest")))
                .toList();
    }

    void allowDescribing() {
        allowGuest(ResourceType.TOPIC, AclOperation.DESCRIBE);
    }

    void allowCommits() {
        allowGuest(ResourceType.GROUP, AclOperation.READ);
    }

    private void allowGuest(ResourceType type, AclOperation operation) {
        session.usedAcls = true;
        change(CREATE_ACLS, 3, "creations", one(
                "resourceType", type.code(), "resourceName", prefix, "resourcePatternType", 4,
                "principal", "User:guest", "host", "*", "operation", operation.code(), "permissionType", 3));
    }

    void createIllegalTopicAsGuest() {
        for (boolean creates : List.of(false, true))
            call(METADATA, 12, "allowAutoTopicCreation", creates, "topics", one("name", prefix + "no good"));
    }

    /** Only version 3 has an error message. */
    void deleteGroupTwiceAsGuest() {
        session.odd = true;
        for (int version : List.of(2, 3)) call(DELETE_GROUPS, version, "groupsNames", names("g", "g"));
    }

    void changeGroupTwiceAsGuest() {
        session.odd = true;
        Object resource = Values.of("resourceType", GROUP, "resourceName", prefix + "g",
                "configs", one("name", "consumer.session.timeout.ms", "value", "50000"));
        call(INCREMENTAL_ALTER_CONFIGS, 1, "resources", List.of(resource, resource));
    }

    void setNullValueAsGuest() {
        session.odd = true;
        call(INCREMENTAL_ALTER_CONFIGS, 1, "resources", one("resourceType", CLIENT_METRICS,
                "resourceName", prefix + "g", "configs", one("name", "metrics", "value", null)));
    }

    /** Only version 13 has an error code for the whole response. */
    void describeTopicWithoutNameOrId() {
        session.odd = true;
        for (int version : List.of(12, 13)) call(METADATA, version, "topics", one("name", null));
    }

    void appendBeyondLimitOfZero() {
        set(TOPIC, prefix + "a", "max.message.bytes=0");
        appendRecord();
    }

    void deleteOneOfTwoUsers() {
        change(ALTER_USER_SCRAM_CREDENTIALS, 0, "upsertions", Values.map(names("u", "v"), name -> Values.of(
                "name", name, "mechanism", 1, "iterations", 4096, "salt", new byte[16], "saltedPassword", new byte[32])));
        change(ALTER_USER_SCRAM_CREDENTIALS, 0, "deletions", one("name", prefix + "u", "mechanism", 1));
    }

    void describeRemainingUser() {
        call(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, "users", null);
        call(DESCRIBE_USER_SCRAM_CREDENTIALS, 0, "users", one("name", prefix + "v"));
    }

    void commitTopicTwiceAsGuest() {
        session.odd = true;
        Object topic = topic(prefix + "a", currentId(prefix + "a"), List.of(partition(0)));
        for (int version : List.of(9, 10))
            call(OFFSET_COMMIT, version, "groupId", prefix + "g", "topics", List.of(topic, topic));
    }

    /** The member's epoch is 2. */
    void fetchOffsetsWithTwoEpochs() {
        heartbeat("~m0", 0, names("a"), null);
        session.odd = true;
        Object topics = one("name", prefix + "a", "partitionIndexes", List.of(0));
        call(OFFSET_FETCH, 9, "groups", Values.map(List.of(1, 2), epoch -> Values.of(
                "groupId", prefix + "g", "memberId", "~m0", "memberEpoch", epoch, "topics", topics)));
    }

    void wrapSequenceInMissingPartition() {
        var produce = new ProduceSteps(session);
        long producerId = produce.producer(3).id;
        for (int sequence : List.of(Integer.MAX_VALUE - 1, 0))
            produce.append(11, null, new TopicPartition(prefix + "a", 9), produce.batch(producerId, 0, sequence, false));
    }

    void produceFencedInVersion2() {
        int fencedEpoch = startProducer().epoch;
        appendInTransaction(startProducer(), 12, fencedEpoch, 0);
    }

    void skipSequenceInVersion1() {
        Producer producer = startProducer();
        new TransactionSteps(session).add(producer, 3, producer.epoch, List.of(topic(prefix + "a", null, List.of(0))));
        appendInTransaction(producer, 11, producer.epoch, 2);
    }

    /** No client is authorized for an internal topic. */
    void addInternalAndMissingPartitions() {
        Producer producer = startProducer();
        Object topics = List.of(topic("__consumer_offsets", null, List.of(0)), topic(prefix + "a", null, List.of(0, 9)));
        new TransactionSteps(session).add(producer, 3, producer.epoch, topics);
    }

    /** Each call gives the same producer a new epoch. */
    private Producer startProducer() {
        Producer producer = new ProduceSteps(session).producer(0);
        new TransactionSteps(session).init(producer, false);
        return producer;
    }

    private void appendInTransaction(Producer producer, int version, int epoch, int sequence) {
        var produce = new ProduceSteps(session);
        MemoryRecords records = produce.batch(producer.id, epoch, sequence, true);
        produce.append(version, producer.transactionalId, new TopicPartition(prefix + "a", 0), records);
    }

    /** The segment is too large to be merged into a small one. */
    void deleteCompactedSegment() {
        var target = new TopicPartition(prefix + "a", 0);
        for (byte key = 10; key < 30; key++) new ProduceSteps(session).appendRecord(target, PAST_MS, key);
        new CompactionSteps(session).compactInto(() -> CompactionSteps.LARGE_SEGMENT_BYTES);
        deleteRecordsBefore(appendRecord() - 1);
    }

    /** Apache Kafka cleans the dirtiest log before it applies retention, so this one gets the most records. */
    void fetchAfterTwoCompactions() {
        for (int i = 0; i < 70; i++) appendRecord();
        Object position = partition(0, "fetchOffset", appendRecord(), "partitionMaxBytes", 1 << 20);
        var compaction = new CompactionSteps(session);
        compaction.compactInto(() -> CompactionSteps.LARGE_SEGMENT_BYTES);
        compaction.compactInto(() -> CompactionSteps.SMALL_SEGMENT_BYTES);
        call(FETCH, 12, "topics", List.of(topic(prefix + "a", null, List.of(position))));
    }

    void produceZstdWithoutReplica() {
        var target = new TopicPartition(prefix + "c.d", 0);
        change(CREATE_TOPICS, 4, "topics", one(
                "name", target.topic(), "numPartitions", -1, "replicationFactor", -1,
                "assignments", List.of(partition(0, "brokerIds", List.of(2)))));
        // A request for a partition without metadata goes to node 1.
        session.partitions.remove(target);
        var records = MemoryRecords.withRecords(Compression.zstd().build(), new SimpleRecord(PAST_MS, new byte[1]));
        for (int version : List.of(4, 7)) new ProduceSteps(session).append(version, null, target, records);
    }

    private void share(ApiKeys api, String group, int epoch, Object acknowledgements) {
        Object partitions = List.of(partition(0, "acknowledgementBatches", acknowledgements));
        call(api, 1, "groupId", group, "memberId", new Uuid(1, prefix.hashCode()).toString(), "shareSessionEpoch", epoch,
                "maxWaitMs", 300 * session.slowness, "minBytes", 1, "maxBytes", 1 << 20, "maxRecords", 500, "batchSize", 500,
                "topics", List.of(topic("", currentId(prefix + "a"), partitions)));
    }

    private static Object acknowledgement(long offset, int type) {
        return one("firstOffset", offset, "lastOffset", offset, "acknowledgeTypes", List.of(type));
    }

    private long appendRecord() {
        return new ProduceSteps(session).appendRecord(new TopicPartition(prefix + "a", 0), PAST_MS, (byte) 1);
    }

    void fetchWithoutGroup() {
        session.odd = true;
        share(SHARE_FETCH, "", 0, List.of());
    }

    void acknowledgeWithoutGroup() {
        session.odd = true;
        share(SHARE_ACKNOWLEDGE, "", 1, acknowledgement(0, ACCEPT));
    }

    void fetchAndAcknowledgeWithoutGroup() {
        session.odd = true;
        share(SHARE_FETCH, "", 2, acknowledgement(0, ACCEPT));
    }

    void describeOffsetsWithoutGroup() {
        session.odd = true;
        for (String name : names("none", "a"))
            call(DESCRIBE_SHARE_GROUP_OFFSETS, 1, "groups", one("groupId", "", "topics", List.of(topic(name, null, List.of(0)))));
        call(DESCRIBE_SHARE_GROUP_OFFSETS, 1, "groups", one("groupId", "", "topics", null));
    }

    void describeQueueTwice() {
        session.odd = true;
        Object topic = topic(prefix + "a", null, List.of(0));
        call(DESCRIBE_SHARE_GROUP_OFFSETS, 1, "groups", one("groupId", prefix + "g", "topics", List.of(topic, topic)));
    }

    void changeOffsetsWithoutGroup() {
        session.odd = true;
        for (ApiKeys api : List.of(ApiKeys.ALTER_SHARE_GROUP_OFFSETS, ApiKeys.DELETE_SHARE_GROUP_OFFSETS)) {
            for (String name : names("a", "none"))
                call(api, 0, "groupId", "", "topics", List.of(topic(name, null, List.of(partition(0)))));
            call(api, 0, "groupId", "");
        }
    }

    void acquireRecord() {
        appendRecord();
        share(SHARE_FETCH, prefix + "g", 0, List.of());
    }

    void acknowledgeNegativeOffset() {
        share(SHARE_ACKNOWLEDGE, prefix + "g", 1, acknowledgement(-1, ACCEPT));
    }

    void fetchAndAcknowledgeNegativeOffset() {
        share(SHARE_FETCH, prefix + "g", 1, acknowledgement(-1, ACCEPT));
    }

    private void deleteRecordsBefore(long offset) {
        Object partitions = List.of(partition(0, "offset", offset));
        call(DELETE_RECORDS, 2, "timeoutMs", 30_000, "topics", List.of(topic(prefix + "a", null, partitions)));
    }

    void deleteAcquiredRecord() {
        deleteRecordsBefore(appendRecord());
        share(SHARE_FETCH, prefix + "g", 1, List.of());
    }

    void releaseDeletedRecord() {
        share(SHARE_ACKNOWLEDGE, prefix + "g", 2, acknowledgement(0, RELEASE));
        appendRecord();
        share(SHARE_FETCH, prefix + "g", 3, List.of());
    }

    private void heartbeat(String member, int epoch, List<String> topics, String regex) {
        call(CONSUMER_GROUP_HEARTBEAT, 1, "groupId", prefix + "g", "memberId", member, "memberEpoch", epoch,
                "rebalanceTimeoutMs", LONG_TIMEOUT_MS, "subscribedTopicNames", topics, "subscribedTopicRegex", regex,
                "topicPartitions", List.of());
    }

    void leaveAndJoinWithRegex() {
        heartbeat("~m0", 0, names("a"), null);
        heartbeat("~m1", 0, names("a"), null);
        heartbeat("~m1", -1, null, null);
        heartbeat("~m2", 0, List.of(), prefix + "b");
        session.until("the regular expression", () -> session.ask(CONSUMER_GROUP_DESCRIBE, "groupIds", names("g"))
                .findPath("groupState").asText().equals("Assigning"));
        call(CONSUMER_GROUP_DESCRIBE, 1, "groupIds", names("g"));
    }

    void joinClassicMembers() {
        joinDynamicMember();
        joinStaticMember();
    }

    void joinDynamicMember() {
        new ClassicGroupSteps(session).join(member(prefix + "g", "c", 0), List.of("range"));
    }

    void joinStaticMember() {
        new ClassicGroupSteps(session).join(member(prefix + "g", "c", 2), List.of("range"));
    }

    void joinWithMalformedSubscription() {
        Member member = member(prefix + "g", "c", 0);
        JsonNode response = call(JOIN_GROUP, 3, "groupId", member.group, "protocolType", "consumer",
                "sessionTimeoutMs", LONG_TIMEOUT_MS, "rebalanceTimeoutMs", LONG_TIMEOUT_MS,
                "protocols", one("name", "range", "metadata", new byte[] {0, 1, 2}));
        new ClassicGroupSteps(session).joined(member, response);
    }

    void joinUnknownMember() {
        member(prefix + "g", "c", 0).id = "unknown";
        joinDynamicMember();
    }

    /** Apache Kafka lists the groups as of the last write to their partition, which "g" and "i" share. */
    void joinNeighbouringGroup() {
        new ClassicGroupSteps(session).join(member(prefix + "i", "c", 2), List.of("range"));
    }

    void upgrade() {
        heartbeat("~m0", 0, names("a"), null);
    }

    void upgradeAndDowngrade() {
        upgrade();
        heartbeat("~m0", -1, null, null);
    }

    void joinWithEndpoint() {
        streamsHeartbeat(Values.of(
                "topology", Values.of("subtopologies", one("subtopologyId", "0", "sourceTopics", names("a"))),
                "activeTasks", List.of(), "standbyTasks", List.of(), "warmupTasks", List.of(), "endpointInformationEpoch", -1));
    }

    void changeEndpoint() {
        streamsHeartbeat(Map.of());
    }

    private void streamsHeartbeat(Map<String, Object> joinFields) {
        Member member = member(prefix + "g", "t", 0);
        Map<String, Object> fields = Values.of(
                "groupId", member.group, "memberId", member.name, "memberEpoch", member.epoch, "processId", "p",
                "rebalanceTimeoutMs", LONG_TIMEOUT_MS, "userEndpoint", Values.of("host", "host" + endpoints++, "port", 1),
                "endpointInformationEpoch", member.endpointEpoch);
        fields.putAll(joinFields);
        JsonNode response = call(STREAMS_GROUP_HEARTBEAT, 0, Values.pairs(fields));
        member.epoch = response.path("memberEpoch").asInt();
        member.endpointEpoch = response.path("endpointInformationEpoch").asInt();
    }

    void deleteConfiguredTopics() {
        set(TOPIC, prefix + "a", "max.message.bytes=300");
        change(DELETE_TOPICS, 5, "topicNames", names("a", "b"), "timeoutMs", 30_000);
    }
}
